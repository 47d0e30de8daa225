package sandbox

import (
	"context"
	"slices"
	"time"
)

// ScanPause is the least ratio of the time between two scans of a writable layer to the time that one takes.
const ScanPause = 200

// DataQuery says which written files count as data.
type DataQuery struct {
	Ready   time.Time `json:"ready"`   // earlier files are no uploads, because each start writes them again
	Scratch []string  `json:"scratch"` // the clean, absolute paths of files and directories that do not count
}

// Data lists the first few of the written files that look as if they should last.
type Data struct {
	Databases []string `json:"databases,omitempty"` // files
	Uploads   []string `json:"uploads,omitempty"`   // directories
}

// Data searches the writable layer. It works from Start until Close.
func (in *Instance) Data(ctx context.Context, q DataQuery) (Data, error) {
	resp, err := in.inspect(ctx, request{Op: opData, Query: q})
	return resp.Data, err
}

// FileBytes measures the written files, as Spec.Disk counts them.
func (in *Instance) FileBytes(ctx context.Context) (int64, error) {
	resp, err := in.inspect(ctx, request{Op: opSize})
	return resp.Size, err
}

// Programs returns the names of the running programs. Under gVisor, they are not visible.
func (in *Instance) Programs(ctx context.Context) ([]string, error) {
	resp, err := in.inspect(ctx, request{Op: opPrograms})
	return resp.Programs, err
}

// Ports returns the TCP ports on which the programs listen.
func (in *Instance) Ports(ctx context.Context) ([]int, error) {
	resp, err := in.inspect(ctx, request{Op: opPorts})
	return slices.DeleteFunc(resp.Ports, func(port int) bool {
		_, own := in.nodePorts.Load(port)
		return own
	}), err
}

// DiskFallback returns why the writable layer is in memory despite Spec.Disk, or "".
func (in *Instance) DiskFallback() string { return in.fallback }

// inspect uses a connection of its own, so that requests do not wait for their sockets meanwhile.
func (in *Instance) inspect(ctx context.Context, req request) (response, error) {
	req.ID = in.id
	return in.client.call(ctx, req)
}
