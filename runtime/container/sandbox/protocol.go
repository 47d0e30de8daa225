package sandbox

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// The client sends a request and waits for its response. Each message is a 32-bit big-endian length followed by JSON.
// Only responses carry file descriptors. A node and its service are upgraded separately, so operations and fields may be
// added but never changed.
const (
	opInfo   = "info"
	opRetain = "retain"
	opUnpack = "unpack" // before the final response, one response with a pipe asks for each missing layer
	opCreate = "create" // like opUnpack; the final response has the pipes for stdin, stdout, stderr and the Exit

	// These operations name a started instance by its ID.
	opData     = "data"
	opSize     = "size"
	opPrograms = "programs"
	opPorts    = "ports"

	// These operations follow opCreate.
	opSockets = "sockets"
	opStart   = "start"
	opSignal  = "signal"
	opUsage   = "usage"
)

type socketKind string

const (
	tcpSocket      socketKind = "tcp"
	tcp6Socket     socketKind = "tcp6"
	udpSocket      socketKind = "udp"
	outboundSocket socketKind = "outbound" // a TCP socket that can accept connections for any address
)

const (
	maxMessageBytes = 16 << 20
	maxDescriptors  = 32 // in one response
)

type request struct {
	Op     string           `json:"op"`
	Owner  string           `json:"owner,omitempty"`
	Spec   Spec             `json:"spec,omitzero"`
	Env    [][]byte         `json:"env,omitempty"` // Env replaces Spec.Env, because JSON strings would hide invalid UTF-8
	Keep   []perigee.Digest `json:"keep,omitempty"`
	Kind   socketKind       `json:"kind,omitempty"`
	Count  int              `json:"count,omitempty"`
	Signal syscall.Signal   `json:"signal,omitempty"`
	ID     string           `json:"id,omitempty"`
	Query  DataQuery        `json:"query,omitzero"`
	Group  groupLimit       `json:"group,omitzero"` // for opCreate and opUsage
}

type response struct {
	Error   string         `json:"error,omitempty"`
	Missing perigee.Digest `json:"missing,omitzero"`
	Info    Info           `json:"info,omitzero"`
	Usage   Usage          `json:"usage,omitzero"`

	ID       string   `json:"id,omitempty"`       // the ID of a created instance
	Fallback string   `json:"fallback,omitempty"` // see Instance.DiskFallback
	Data     Data     `json:"data,omitzero"`
	Size     int64    `json:"size,omitempty"`
	Programs []string `json:"programs,omitempty"`
	Ports    []int    `json:"ports,omitempty"`

	// OwnAddress is always set for a created instance. Without it, a node of 0.10 connects only to the loopback.
	OwnAddress bool `json:"own_address,omitempty"`

	fds []int // the holder of the response must close the descriptors
}

func writeMessage(conn *net.UnixConn, message any, fds ...int) error {
	body, err := json.Marshal(message)
	if err != nil {
		return err
	}
	var rights []byte
	if len(fds) > 0 {
		rights = osnet.Rights(fds...)
	}
	frame := append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
	n, _, err := conn.WriteMsgUnix(frame, rights, nil)
	if err == nil && n < len(frame) {
		_, err = conn.Write(frame[n:])
	}
	return err
}

func readMessage(r io.Reader, message any) error {
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return err
	}
	if size > maxMessageBytes {
		return fmt.Errorf("message of %d bytes exceeds the limit of %d", size, maxMessageBytes)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return err
	}
	return json.Unmarshal(body, message)
}

// readResponse reads a response with its descriptors. It returns the service's error, if there is one.
func readResponse(conn *net.UnixConn) (response, error) {
	var resp response
	r := descriptorReader{conn: conn}
	err := readMessage(&r, &resp)
	switch {
	case err != nil:
		err = fmt.Errorf("%w: %v", ErrUnavailable, err)
	case r.truncated:
		err = fmt.Errorf("receive descriptors from the sandbox service: %w", syscall.EMFILE)
	case resp.Error != "":
		err = errors.New(resp.Error)
	}
	if err != nil {
		closeDescriptors(r.fds)
		return response{}, err
	}
	resp.fds = r.fds
	return resp, nil
}

// descriptorReader collects the descriptors that arrive with the bytes that it reads.
type descriptorReader struct {
	conn      *net.UnixConn
	fds       []int
	truncated bool
}

// Read implements io.Reader.
func (r *descriptorReader) Read(p []byte) (int, error) {
	control := osnet.RightsBuffer(maxDescriptors)
	n, size, flags, _, err := r.conn.ReadMsgUnix(p, control)
	if err != nil {
		return 0, err
	}
	r.truncated = r.truncated || flags&osnet.FlagTruncated != 0
	fds, err := osnet.ParseRights(control[:size])
	r.fds = append(r.fds, fds...)
	return n, err
}

func closeDescriptors(fds []int) {
	for _, fd := range fds {
		osnet.CloseFD(fd)
	}
}

// pipeFile wraps one end of a pipe, so that waiting for it needs no thread and ends when it is closed.
func pipeFile(fd int) *os.File {
	_ = osnet.SetNonblock(fd) // fails only for an invalid descriptor, which the first use reports
	return os.NewFile(uintptr(fd), "pipe")
}
