package sandbox

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"

	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// destinations are the addresses at which a server may listen, best first. A server takes a connection to the
// loopback for a local one, so that comes last.
var destinations = []netip.Addr{netip.MustParseAddr(ContainerIPv4), loopback(0).Addr(), netip.MustParseAddr(ContainerIPv6), netip.IPv6Loopback()}

// Dial connects to a port in the container. The error is ECONNREFUSED until the program listens.
func (in *Instance) Dial(ctx context.Context, port int) (net.Conn, error) {
	conn, refused := in.dial(ctx, port, destinations[in.destination.Load()])
	if !errors.Is(refused, syscall.ECONNREFUSED) {
		return conn, refused
	}

	// The search ends with the best address. If the server starts to listen meanwhile, it therefore cannot get a worse one.
	for i, addr := range slices.Backward(destinations) {
		better, err := in.dial(ctx, port, addr)
		if err != nil { // the kernel or the service may also lack IPv6
			continue
		}
		if conn != nil {
			conn.Close()
		}
		conn = better
		in.destination.Store(int32(i))
	}

	if conn == nil {
		return nil, refused
	}
	return conn, nil
}

func (in *Instance) dial(ctx context.Context, port int, addr netip.Addr) (net.Conn, error) {
	network, kind, gateway := "tcp4", tcpSocket, GatewayIPv4
	if addr.Is6() {
		network, kind, gateway = "tcp6", tcp6Socket, GatewayIPv6
	}
	from := netip.AddrPortFrom(netip.MustParseAddr(gateway), 0)
	d := net.Dialer{KeepAlive: -1, Control: in.moveInside(kind)}
	conn, err := d.DialTCP(ctx, network, from, netip.AddrPortFrom(addr, uint16(port)))
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// Listen listens on a port of 127.0.0.1 in the container. On OutboundPort, the local address of an accepted connection is
// the address that the program connected to.
func (in *Instance) Listen(port int) (net.Listener, error) {
	in.nodePorts.Store(port, true)
	kind := tcpSocket
	if port == OutboundPort {
		kind = outboundSocket
	}
	config := net.ListenConfig{KeepAlive: -1, Control: in.moveInside(kind)}
	config.SetMultipathTCP(false)
	return config.Listen(context.Background(), "tcp4", loopback(port).String())
}

// ListenPacket listens on a UDP port of 127.0.0.1 in the container.
func (in *Instance) ListenPacket(port int) (net.PacketConn, error) {
	config := net.ListenConfig{Control: in.moveInside(udpSocket)}
	return config.ListenPacket(context.Background(), "udp4", loopback(port).String())
}

func loopback(port int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), uint16(port))
}

// moveInside returns a hook for package net that replaces a new socket with one from the container's network namespace,
// before it is bound or connected.
func (in *Instance) moveInside(kind socketKind) func(string, string, syscall.RawConn) error {
	return func(_, _ string, raw syscall.RawConn) error {
		inside, err := in.takeSocket(kind)
		if err != nil {
			return err
		}
		defer osnet.CloseFD(inside)
		if kind == tcpSocket || kind == tcp6Socket {
			if err := allowGatewaySource(inside); err != nil {
				return err
			}
		}
		controlErr := raw.Control(func(fd uintptr) { err = replaceDescriptor(int(fd), inside) })
		return cmp.Or(controlErr, err)
	}
}

// socketStock holds unused TCP sockets. A server without keep-alive needs one for each request, so they are fetched in
// batches. The batches grow with use, which leaves an idle instance with few descriptors.
type socketStock struct {
	mu    sync.Mutex
	fds   []int
	taken int
}

func (in *Instance) takeSocket(kind socketKind) (int, error) {
	stock := &in.sockets
	if kind == tcp6Socket {
		stock = &in.sockets6
	} else if kind != tcpSocket {
		stock = new(socketStock)
	}
	stock.mu.Lock()
	defer stock.mu.Unlock()
	if len(stock.fds) == 0 {
		resp, err := in.call(request{Op: opSockets, Kind: kind, Count: min(1+stock.taken/8, maxDescriptors)})
		if len(resp.fds) == 0 {
			return 0, cmp.Or(err, errBadResponse)
		}
		stock.fds = resp.fds
	}
	fd := stock.fds[0]
	stock.fds = stock.fds[1:]
	stock.taken++
	return fd, nil
}

func (s *socketStock) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	closeDescriptors(s.fds)
	s.fds = nil
}
