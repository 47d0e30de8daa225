package guest

import (
	"context"
	"errors"
	"net"
	"os"
	"syscall"
	"time"
	"unsafe"
)

// Host imports for TCP connections, documented in runtime/abi/wasip1/sock.go.

//go:wasmimport perigee_tcp connect
//go:noescape
func tcpConnect(address unsafe.Pointer, size uint32, fd unsafe.Pointer) uint32

//go:wasmimport perigee_tcp connected
//go:noescape
func tcpConnected(fd uint32, text unsafe.Pointer, limit uint32, size unsafe.Pointer) uint32

// Dial opens a TCP connection to "host:port", which the manifest must list under outbound as "tcp://host:port". The
// gateway resolves the host name. The signature matches the hooks of database clients, such as DialFunc in pgx and
// Dialer in go-redis. Other goroutines keep running while it connects. The connection closes when the request ends and
// is never shared with another request. In a native build, Dial uses a net.Dialer.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := dial(ctx, network, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: dialedAddr(address), Err: err}
	}
	return c, nil
}

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	if network != "tcp" && network != "tcp4" && network != "tcp6" {
		return nil, errors.New("functions support only TCP")
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var fd uint32
	if e := tcpConnect(unsafe.Pointer(unsafe.StringData(address)), uint32(len(address)), unsafe.Pointer(&fd)); e != 0 {
		return nil, syscall.Errno(e)
	}
	f := os.NewFile(uintptr(fd), address)
	defer f.Close() // net.FileConn keeps its own reference
	c, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	tcp := c.(*net.TCPConn)
	if err := waitConnected(ctx, tcp, fd); err != nil {
		tcp.Close()
		return nil, err
	}
	return dialedConn{tcp, dialedAddr(address)}, nil
}

// waitConnected waits until the connection is established or fails.
func waitConnected(ctx context.Context, c *net.TCPConn, fd uint32) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.SetWriteDeadline(time.Unix(1, 0)) })
	why := make([]byte, 1<<10)
	var n uint32
	var e syscall.Errno
	err = raw.Write(func(uintptr) bool {
		e = syscall.Errno(tcpConnected(fd, unsafe.Pointer(unsafe.SliceData(why)), uint32(len(why)), unsafe.Pointer(&n)))
		return e != syscall.EAGAIN
	})
	switch {
	case !stop():
		return ctx.Err()
	case err != nil:
		return err
	case e == 0:
		return nil
	case int(n) > len(why):
		return e
	}
	return &connectError{e, string(why[:n])}
}

// connectError is a connection failure with the gateway's explanation.
type connectError struct {
	syscall.Errno
	text string
}

func (e *connectError) Error() string { return e.text }

// Unwrap returns the errno, for errors.Is.
func (e *connectError) Unwrap() error { return e.Errno }

// dialedConn remembers the dialed address, because some clients use RemoteAddr to reconnect.
type dialedConn struct {
	*net.TCPConn
	peer dialedAddr
}

// RemoteAddr returns the address passed to Dial.
func (c dialedConn) RemoteAddr() net.Addr { return c.peer }

// dialedAddr is a net.Addr of the form "host:port".
type dialedAddr string

func (dialedAddr) Network() string  { return "tcp" }
func (p dialedAddr) String() string { return string(p) }
