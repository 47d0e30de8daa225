package hostcall

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"strconv"
	"syscall"

	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
)

// tcpConnection is a TCP connection. No operation on it blocks: the guest uses socket.wait and tries again.
type tcpConnection struct {
	socket        *tcp.Socket
	reservedBytes int64
	buffer        []byte
	tls           *tlsInfo // nil without TLS; the handshake fills it in before the socket reports that it is connected
}

const socketReadSize = 32 << 10

func (n *tcpConnection) close(s *Session) {
	n.socket.Close()
	s.Release(n.reservedBytes)
}

// socketConnect implements socket.connect(host, port). It starts to connect and returns a handle.
func socketConnect(c *Call) (any, error) {
	host, port := c.hostNameArg(0), c.intArgInRange(1, 1, 65535, "the port must be between %d and %d, got %d")
	if c.session.host.Connect == nil {
		return nil, Errorf("EACCES", "outbound connections are not available")
	}
	if err := c.session.Reserve(socketReadSize); err != nil {
		return nil, err
	}
	return c.session.addResource(&tcpConnection{socket: c.session.host.Connect(net.JoinHostPort(host, strconv.Itoa(port))), reservedBytes: socketReadSize})
}

// socketWait implements socket.wait(handle, "open", "read" or "write") and returns an Event.
func socketWait(c *Call) (any, error) {
	s, condition := resourceFromHandleArg[*tcpConnection](c).socket, c.String(1)
	return Event(func() <-chan struct{} {
		var ready bool
		switch condition {
		case "read":
			_, ready = s.Readable()
		case "write":
			_, ready = s.Writable()
		default:
			ready, _ = s.Settled()
		}
		if ready {
			return nil
		}
		return s.Wake()
	}), nil
}

// socketInfo implements socket.info(handle). It describes an open connection, fails if the connection or its TLS
// handshake failed, and returns null while either is in progress.
func socketInfo(c *Call) (any, error) {
	n := resourceFromHandleArg[*tcpConnection](c)
	if settled, err := n.socket.Settled(); !settled || err != nil {
		return nil, NetworkError(err)
	}
	remote, err := netip.ParseAddrPort(n.socket.RemoteAddr().String())
	return struct {
		Address netip.Addr `json:"address"`
		Port    uint16     `json:"port"`
		TLS     *tlsInfo   `json:"tls,omitempty"`
	}{remote.Addr(), remote.Port(), n.tls}, err
}

// socketRead implements socket.read(handle). It returns the bytes that have arrived, possibly none, or null at the end.
func socketRead(c *Call) (any, error) {
	n := resourceFromHandleArg[*tcpConnection](c)
	if n.buffer == nil {
		n.buffer = make([]byte, socketReadSize)
	}
	size, err := n.socket.Read(n.buffer)
	if err == io.EOF {
		return nil, nil
	}
	c.Charge(cipherFuelPerByte * size)
	return n.buffer[:size], NetworkError(err)
}

// socketWrite implements socket.write(handle, data) and returns the number of bytes accepted, possibly 0.
func socketWrite(c *Call) (any, error) {
	size, err := resourceFromHandleArg[*tcpConnection](c).socket.Write(c.Bytes(1))
	c.Charge(cipherFuelPerByte * size)
	return size, NetworkError(err)
}

// socketCloseWrite implements socket.end(handle), which closes the sending half.
func socketCloseWrite(c *Call) (any, error) {
	resourceFromHandleArg[*tcpConnection](c).socket.CloseWrite()
	return nil, nil
}

// NetworkError adds the POSIX error code on which client libraries base their retries.
func NetworkError(err error) error {
	var (
		denied  interface{ Denied() bool }
		limited interface{ Limited() bool }
		timeout interface{ Timeout() bool }
	)
	code := "EIO"
	switch {
	case err == nil || errors.Is(err, tcp.ErrAgain):
		return nil
	case errors.As(err, new(*Error)):
		return err
	case errors.As(err, &denied) && denied.Denied():
		code = "EACCES"
	case errors.As(err, &limited) && limited.Limited():
		code = "EMFILE"
	case errors.As(err, &timeout) && timeout.Timeout():
		code = "ETIMEDOUT"
	case errors.As(err, new(*net.DNSError)):
		code = "ENOTFOUND"
	case errors.Is(err, osnet.ECONNREFUSED):
		code = "ECONNREFUSED"
	case errors.Is(err, osnet.EHOSTUNREACH) || errors.Is(err, osnet.ENETUNREACH):
		code = "EHOSTUNREACH"
	case errors.Is(err, syscall.EPIPE) || errors.Is(err, io.ErrClosedPipe):
		code = "EPIPE"
	case errors.Is(err, osnet.ECONNRESET) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		code = "ECONNRESET"
	}
	return Errorf(code, "%s: %v", code, err)
}
