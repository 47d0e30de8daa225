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

// The node connects from these addresses. The first is that of Docker's default bridge. Both are
// private, because frameworks trust the forwarded headers of such proxies.
const (
	GatewayIPv4 = "172.17.0.1"
	GatewayIPv6 = "fd00:17::1"
)

// The node connects to these addresses of the container. RFC 7600 reserves the first as a dummy, so
// it hides no destination of an outbound connection.
const (
	ContainerIPv4 = "192.0.0.8"
	ContainerIPv6 = "fd00:17::2"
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
	Memory    int64    `json:"memory"`    // the limit in bytes, which includes files in memory
	Group     *Group   `json:"-"`         // a further limit on memory; may be nil
	CPU       float64  `json:"cpu"`       // the limit in cores; 0 means none
	Processes int      `json:"processes"` // the limit on processes and threads; default 1024

	Disk     int64 `json:"disk"`      // the limit in bytes for written files, which are then on disk; 0 keeps them in memory
	SelfTest bool  `json:"self_test"` // Create fails unless a directory of the image can be replaced

	// LikeDocker is set by Create. Without it, a service of 0.10 treats init processes and signals unlike Docker.
	LikeDocker bool `json:"like_docker"`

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
	OOM  bool  `json:"oom"`  // the instance was killed for lack of memory
	Err  error `json:"-"`    // Err is set if the service was lost, which also kills the instance
	Usage

	Evicted  string `json:"evicted,omitempty"`   // why the service killed the instance for its files
	GroupOOM bool   `json:"group_oom,omitempty"` // OOM is set, but this member of a Group was below its own limit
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
	case e.Evicted != "":
		return e.Evicted
	case e.OOM:
		return "out of memory"
	case e.Code > signalExitBase && e.Code < signalExitBase+32:
		return fmt.Sprintf("exit status %d (%s)", e.Code, syscall.Signal(e.Code-signalExitBase))
	}
	return fmt.Sprintf("exit status %d", e.Code)
}
