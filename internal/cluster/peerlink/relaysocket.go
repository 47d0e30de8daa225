package peerlink

import (
	"errors"
	"net"
	"net/netip"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
)

// relayAddr is the net.Addr of a relayed connection. It names the peer and not the relay, so the relay can change while
// the connection stays open.
type relayAddr struct {
	peer perigee.NodeID
	mesh netip.AddrPort
}

// Network implements net.Addr.
func (relayAddr) Network() string { return "relay" }

// String implements net.Addr. It returns the peer's mesh address.
func (a relayAddr) String() string { return a.mesh.String() }

// relayedQUICConfig returns a copy of q for relayed connections, whose packets must fit into an envelope.
func relayedQUICConfig(q *quic.Config) *quic.Config {
	q = q.Clone()
	q.InitialPacketSize, q.EnableDatagrams = relayedPacketSize, false
	return q
}

// relayPacketConn is a net.PacketConn whose addresses are relayAddr values. The QUIC transport is its only reader.
type relayPacketConn struct {
	*tunnelPacketConn // for the methods that neither read nor write
	routes            *routeTable
	received          chan relayedPacket // never closed
}

type relayedPacket struct {
	from relayAddr
	data []byte
}

func newRelayPacketConn(local net.Addr, routes *routeTable) *relayPacketConn {
	return &relayPacketConn{&tunnelPacketConn{local: local, closed: make(chan struct{})}, routes, make(chan relayedPacket, tunnelQueueLength)}
}

// deliver queues an incoming packet, blocking to apply backpressure.
func (s *relayPacketConn) deliver(from relayAddr, data []byte) {
	select {
	case s.received <- relayedPacket{from, data}:
	case <-s.routes.link.runCtx.Done():
	}
}

// ReadFrom implements net.PacketConn.
func (s *relayPacketConn) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case p := <-s.received:
		return copy(b, p.data), p.from, nil
	case <-s.closed:
		return 0, nil, net.ErrClosed
	}
}

// WriteTo implements net.PacketConn. Like a network, it drops a packet that it cannot deliver.
func (s *relayPacketConn) WriteTo(b []byte, to net.Addr) (int, error) {
	addr, ok := to.(relayAddr)
	if !ok || len(b) > relayedPacketSize {
		return 0, errors.New("packet is too large or not addressed to a relayed peer")
	}
	s.routes.send(addr.peer, b)
	return len(b), nil
}
