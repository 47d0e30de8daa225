// Package sandbox runs containers for a node. It has the service behind `perigee sandbox`, and the node's client.
//
// The service has its own user, so a process that escapes its container cannot read the node's keys. It unpacks layers,
// prepares namespaces and limits, and calls an installed OCI runtime. No request passes through it: it creates sockets in
// a container's network namespace and hands them to the node.
//
// One connection to the service's Unix socket is one instance, and closing the connection kills the instance. The
// service is process 1 of a PID namespace, so no instance outlives the service either. protocol.go has the wire format,
// and layers_linux.go the disk format.
//
// The service has one thread for each instance. In the client, an Instance owns the goroutines that copy its streams.
package sandbox

import (
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
)

// DefaultSocket is where the packaged service listens.
const DefaultSocket = "/run/perigee-sandbox/socket"

// The node listens on these ports of 127.0.0.1 in every container.
const (
	OutboundPort = 1 // receives the TCP connections to all other addresses
	DNSPort      = 53
)

// ErrUnavailable reports that the service cannot be reached, or has stopped.
var ErrUnavailable = errors.New("the sandbox service is unavailable")

// Info describes a running service.
type Info struct {
	Runtime string `json:"runtime"` // the name of the OCI runtime
	Limits  bool   `json:"limits"`  // memory, CPU and process limits are enforced
	Users   bool   `json:"users"`   // containers have users other than root
}

// Layer is a gzip-compressed tar archive with OCI whiteouts.
type Layer struct {
	Digest   perigee.Digest                `json:"digest"`   // the digest of the compressed bytes
	Unpacked int64                         `json:"unpacked"` // the layer is refused if it unpacks to more bytes
	Open     func() (io.ReadCloser, error) `json:"-"`        // Open is called only if the service lacks the layer
}

// Spec describes an instance.
type Spec struct {
	Layers    []Layer  `json:"layers"` // the base layer is first
	Args      []string `json:"args"`
	Env       []string `json:"-"`         // entries have the form NAME=value; PATH and HOME have defaults
	Dir       string   `json:"dir"`       // the working directory; default "/"
	User      string   `json:"user"`      // the user and optional group, as in a Dockerfile; default root
	Memory    int64    `json:"memory"`    // the limit in bytes, which includes written files
	CPU       float64  `json:"cpu"`       // the limit in cores; 0 means none
	Processes int      `json:"processes"` // the limit on processes and threads; default 1024

	// The streams may be nil. Writes to Stdout and Stderr are never concurrent.
	Stdin  io.Reader `json:"-"`
	Stdout io.Writer `json:"-"`
	Stderr io.Writer `json:"-"`
}

// Usage is the resource usage of all processes of an instance.
type Usage struct {
	CPU    time.Duration `json:"cpu"`    // the CPU time since the start
	Memory int64         `json:"memory"` // the bytes in use, without the page cache
}

// Exit describes how an instance ended.
type Exit struct {
	Code int   `json:"code"` // the exit status, or 128 plus the number of the fatal signal
	OOM  bool  `json:"oom"`  // the kernel killed the instance for lack of memory
	Err  error `json:"-"`    // Err is set if the service was lost, which also kills the instance
	Usage
}

const (
	signalExitBase = 128
	killedExitCode = signalExitBase + int(syscall.SIGKILL)
)

// String returns the cause of the exit.
func (e Exit) String() string {
	switch {
	case e.Err != nil:
		return e.Err.Error()
	case e.OOM:
		return "out of memory"
	case e.Code > signalExitBase && e.Code < signalExitBase+32:
		return fmt.Sprintf("exit status %d (%s)", e.Code, syscall.Signal(e.Code-signalExitBase))
	}
	return fmt.Sprintf("exit status %d", e.Code)
}
