package wasihttp

import (
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strconv"

	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
)

// networkCapability is the capability to use sockets.
type networkCapability struct{}

// The error codes of wasi:sockets that are used here.
const (
	socketOK                          = 0 // stands for success, because the host never reports the code "unknown"
	socketErrAccessDenied             = 1
	socketErrNotSupported             = 2
	socketErrInvalidArgument          = 3
	socketErrTimeout                  = 5
	socketErrNotInProgress            = 7
	socketErrWouldBlock               = 8
	socketErrInvalidState             = 9
	socketErrNewSocketLimit           = 10
	socketErrConnectionRefused        = 14
	socketErrConnectionReset          = 15
	socketErrPermanentResolverFailure = 20
)

// resolvedAddresses holds the unread results of a name lookup.
type resolvedAddresses []netip.Addr

var nameLookupFunctions = []hostFunction{
	{"resolve-addresses", "iiii:", func(c *Call, p []uint64) {
		getResource[networkCapability](c, p[0])
		addr, ok := c.resolveName(c.readString(p[1], p[2]))
		if !ok {
			c.putResourceError(p[3], socketErrPermanentResolverFailure)
			return
		}
		c.putHandle(p[3], &resolvedAddresses{addr})
	}},
	{"[method]resolve-address-stream.resolve-next-address", "ii:", func(c *Call, p []uint64) {
		left := getResource[*resolvedAddresses](c, p[0])
		c.putUint8(p[1], 0)
		if len(*left) == 0 {
			c.putUint8(p[1]+2, 0)
			return
		}
		c.putUint8(p[1]+2, 1)
		c.putAddress(p[1]+4, p[1]+6, (*left)[0])
		*left = nil
	}},
	{"[method]resolve-address-stream.subscribe", "i:i", func(c *Call, p []uint64) {
		getResource[*resolvedAddresses](c, p[0])
		p[0] = c.addResource(pollable(func() pollEvent { return pollEvent{} }))
	}},
	{"[resource-drop]resolve-address-stream", "i:", dropResource},
}

// resolveName parses an IP address, or returns the placeholder for a host name.
func (c *Call) resolveName(name string) (netip.Addr, bool) {
	if addr, err := netip.ParseAddr(name); err == nil {
		return addr, true
	}
	if len(name) > maxHostNameBytes {
		return netip.Addr{}, false
	}
	return c.hostNames.placeholder(name), true
}

// putAddress writes an ip-address variant. IPv6 addresses consist of eight 16-bit integers.
func (c *Call) putAddress(kind, at uint64, a netip.Addr) {
	if a.Is4() {
		c.putUint8(kind, 0)
		b := a.As4()
		copy(c.Room(c.mod, uint32(at), 4), b[:])
		return
	}
	c.putUint8(kind, 1)
	b, room := a.As16(), c.Room(c.mod, uint32(at), 16)
	for i := 0; i < 16; i += 2 {
		room[i], room[i+1] = b[i+1], b[i]
	}
}

// tcpSocket is the tcp-socket resource of wasi:sockets.
type tcpSocket struct {
	family uint64
	peer   netip.AddrPort
	socket *tcp.Socket // nil before start-connect

	// WASI 0.3 only.
	canSend, canReceive bool // the socket is connected, and that stream has not been opened yet
	sharers             int  // owners beyond the first: like the handle, each stream keeps the connection open
}

func (s *tcpSocket) drop(*Call) {
	if s.sharers > 0 {
		s.sharers--
		return
	}
	if s.socket != nil {
		s.socket.Close()
	}
}

// ready returns an event for the completion of the connection attempt.
func (s *tcpSocket) ready() pollEvent {
	if s.socket == nil {
		return pollEvent{}
	}
	if settled, _ := s.socket.Settled(); !settled {
		return pollEvent{recheck: s.socket.Wake()}
	}
	return pollEvent{}
}

var tcpFunctions = []hostFunction{
	{"[method]tcp-socket.start-connect", "iiiiiiiiiiiiiii:", startConnect},
	{"[method]tcp-socket.finish-connect", "ii:", finishConnect},
	{"[method]tcp-socket.subscribe", "i:i", func(c *Call, p []uint64) { p[0] = c.addResource(pollable(getResource[*tcpSocket](c, p[0]).ready)) }},
	{"[method]tcp-socket.shutdown", "iii:", func(c *Call, p []uint64) {
		const receive = 0
		s := getResource[*tcpSocket](c, p[0])
		if s.socket == nil {
			c.putSocketError(p[2], 1, socketErrInvalidState)
			return
		}
		if p[1] != receive {
			s.socket.CloseWrite()
		}
		c.putUint8(p[2], 0)
	}},
	{"[method]tcp-socket.remote-address", "ii:", func(c *Call, p []uint64) {
		s := getResource[*tcpSocket](c, p[0])
		if s.socket == nil {
			c.putSocketError(p[1], 4, socketErrInvalidState)
			return
		}
		c.putSocketAddress(p[1], s.peer)
	}},
	{"[method]tcp-socket.local-address", "ii:", func(c *Call, p []uint64) {
		getResource[*tcpSocket](c, p[0])
		c.putSocketAddress(p[1], netip.AddrPortFrom(netip.IPv4Unspecified(), 0))
	}},
	{"[method]tcp-socket.address-family", "i:i", func(c *Call, p []uint64) { p[0] = getResource[*tcpSocket](c, p[0]).family }},
	{"[method]tcp-socket.is-listening", "i:i", func(_ *Call, p []uint64) { p[0] = 0 }},
	{"[resource-drop]tcp-socket", "i:", dropResource},

	// Functions cannot accept connections.
	{"[method]tcp-socket.start-bind", "iiiiiiiiiiiiiii:", returnNotSupported(1)},
	{"[method]tcp-socket.finish-bind", "ii:", returnNotSupported(1)},
	{"[method]tcp-socket.start-listen", "ii:", returnNotSupported(1)},
	{"[method]tcp-socket.finish-listen", "ii:", returnNotSupported(1)},
	{"[method]tcp-socket.accept", "ii:", returnNotSupported(4)},

	// The gateway controls socket options, so setters succeed without effect.
	{"[method]tcp-socket.set-listen-backlog-size", "iIi:", returnNoneOrOK},
	{"[method]tcp-socket.set-keep-alive-enabled", "iii:", returnNoneOrOK},
	{"[method]tcp-socket.set-keep-alive-idle-time", "iIi:", returnNoneOrOK},
	{"[method]tcp-socket.set-keep-alive-interval", "iIi:", returnNoneOrOK},
	{"[method]tcp-socket.set-keep-alive-count", "iii:", returnNoneOrOK},
	{"[method]tcp-socket.set-hop-limit", "iii:", returnNoneOrOK},
	{"[method]tcp-socket.set-receive-buffer-size", "iIi:", returnNoneOrOK},
	{"[method]tcp-socket.set-send-buffer-size", "iIi:", returnNoneOrOK},
	{"[method]tcp-socket.keep-alive-enabled", "ii:", returnNotSupported(1)},
	{"[method]tcp-socket.keep-alive-idle-time", "ii:", returnNotSupported(8)},
	{"[method]tcp-socket.keep-alive-interval", "ii:", returnNotSupported(8)},
	{"[method]tcp-socket.keep-alive-count", "ii:", returnNotSupported(4)},
	{"[method]tcp-socket.hop-limit", "ii:", returnNotSupported(1)},
	{"[method]tcp-socket.receive-buffer-size", "ii:", returnNotSupported(8)},
	{"[method]tcp-socket.send-buffer-size", "ii:", returnNotSupported(8)},
}

// returnNotSupported returns a host function that fails with not-supported. at is the offset of the error payload.
func returnNotSupported(at uint64) func(*Call, []uint64) {
	return func(c *Call, p []uint64) { c.putSocketError(p[len(p)-1], at, socketErrNotSupported) }
}

func (c *Call) putSocketError(p, at uint64, code byte) {
	if c.wasi3Layout {
		code = wasi3SocketErrors[code]
	}
	c.putUint8(p, 1)
	c.putUint8(p+c.payloadOffset(at), code)
}

// putSocketAddress writes an ip-socket-address as a result.
func (c *Call) putSocketAddress(p uint64, a netip.AddrPort) {
	c.putUint8(p, 0)
	littleEndian.PutUint16(c.Room(c.mod, uint32(p+8), 2), a.Port())
	if a.Addr().Is4() {
		c.putAddress(p+4, p+10, a.Addr())
		return
	}
	c.putUint32(p+12, 0)
	c.putAddress(p+4, p+16, a.Addr())
	c.putUint32(p+32, 0)
}

func createTCPSocket(c *Call, p []uint64) {
	if c.config.Connect == nil {
		c.putResourceError(p[1], socketErrAccessDenied)
		return
	}
	c.putHandle(p[1], &tcpSocket{family: p[0] & 1})
}

// startConnect implements tcp-socket.start-connect(socket, network, address family, port, address fields, result).
func startConnect(c *Call, p []uint64) {
	s, result := getResource[*tcpSocket](c, p[0]), p[14]
	getResource[networkCapability](c, p[1])
	if code := s.connect(c, p[2:]); code != socketOK {
		c.putSocketError(result, 1, code)
		return
	}
	c.putUint8(result, 0)
}

// connect starts to connect to a flattened ip-socket-address (family, port, address fields).
func (s *tcpSocket) connect(c *Call, p []uint64) (code byte) {
	if s.socket != nil {
		return socketErrInvalidState
	}

	var addr netip.Addr
	if p[0] == 0 {
		addr = netip.AddrFrom4([4]byte{byte(p[2]), byte(p[3]), byte(p[4]), byte(p[5])})
	} else {
		var b [16]byte
		for i := range 8 {
			b[2*i], b[2*i+1] = byte(p[3+i]>>8), byte(p[3+i])
		}
		addr = netip.AddrFrom16(b)
	}
	s.peer = netip.AddrPortFrom(addr, uint16(p[1]))
	if s.peer.Port() == 0 || addr.IsUnspecified() {
		return socketErrInvalidArgument
	}

	c.databaseFiles.BeforeOutput() // the host name is output too
	s.socket = c.config.Connect(c.dialAddress(s.peer))
	return socketOK
}

// dialAddress returns "host:port" for a, translating a placeholder address back to its host name.
func (c *Call) dialAddress(a netip.AddrPort) string {
	if name, ok := c.hostNames.name(a.Addr().Unmap()); ok {
		return net.JoinHostPort(name, strconv.Itoa(int(a.Port())))
	}
	return a.String()
}

func finishConnect(c *Call, p []uint64) {
	s, result := getResource[*tcpSocket](c, p[0]), p[1]
	if s.socket == nil {
		c.putSocketError(result, 4, socketErrNotInProgress)
		return
	}
	settled, err := s.socket.Settled()
	switch {
	case !settled:
		c.putSocketError(result, 4, socketErrWouldBlock)
		return
	case err != nil:
		c.Log.Line(slog.LevelWarn, []byte(err.Error())) // the guest only receives a code
		c.putSocketError(result, 4, connectErrorCode(err))
		return
	}
	c.putUint8(result, 0)
	c.putUint32(result+4, c.addResource(tcpInput{s.socket}))
	c.putUint32(result+8, c.addResource(tcpOutput{s.socket}))
}

// connectErrorCode converts a dial error to a wasi:sockets error code.
func connectErrorCode(err error) byte {
	switch outbound.Code(err) {
	case outbound.Denied:
		return socketErrAccessDenied
	case outbound.Limited:
		return socketErrNewSocketLimit
	case outbound.TimedOut:
		return socketErrTimeout
	}
	return socketErrConnectionRefused
}

// tcpInput is the input-stream of a connection.
type tcpInput struct{ socket *tcp.Socket }

func (s tcpInput) ready() pollEvent {
	if _, ready := s.socket.Readable(); !ready {
		return pollEvent{recheck: s.socket.Wake()}
	}
	return pollEvent{}
}

func (s tcpInput) read(_ *Call, n int) ([]byte, error) {
	b := make([]byte, n)
	n, err := s.socket.Read(b)
	if err == tcp.ErrAgain {
		err = nil
	}
	return b[:n], err
}

// tcpOutput is the output-stream of a connection.
type tcpOutput struct{ socket *tcp.Socket }

func (s tcpOutput) ready() pollEvent {
	if _, ready := s.socket.Writable(); !ready {
		return pollEvent{recheck: s.socket.Wake()}
	}
	return pollEvent{}
}

// freeBytes returns the free buffer space. A failed socket reports space, so that the guest writes and sees the error.
func (s tcpOutput) freeBytes() int {
	n, ready := s.socket.Writable()
	if ready && n == 0 {
		return maxChunkBytes
	}
	return n
}

func (s tcpOutput) write(_ *Call, b []byte) error {
	if len(b) == 0 {
		return nil
	}
	n, err := s.socket.Write(b)
	if err == nil && n < len(b) {
		return io.ErrShortWrite // the guest wrote more than check-write permitted
	}
	return err
}
