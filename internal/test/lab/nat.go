package lab

import (
	"net/netip"
	"time"
)

// NAT is a type of network address translation.
type NAT int

const (
	// NoNAT gives the node a public address directly.
	NoNAT NAT = iota
	// NATOneToOne maps all ports of a public address to the node's private address, as cloud providers do.
	NATOneToOne
	// NATCone is a port-restricted cone NAT for TCP and UDP. Each private port maps to one public port, with the
	// same number if it is free. Inbound packets are accepted only from an address and port that the node has sent
	// to in the last minute.
	NATCone
	// NATSymmetric is like NATCone, but uses another public port for each destination. No other host can use the
	// address that one peer has observed.
	NATSymmetric
)

const natFlowIdleTimeout = time.Minute // a flow expires after this long without outbound packets

// natDevice translates between a node's private and public address. It is guarded by network.mu.
type natDevice struct {
	kind            NAT
	private, public netip.Addr
	publicPorts     map[natFlow]uint16    // private port, and peer if symmetric, to public port
	privatePorts    map[protoPort]uint16  // public port to private port
	lastSent        map[natFlow]time.Time // when a public port last sent to an address
}

// protoPort identifies a private or public port of the node.
type protoPort struct {
	proto byte
	port  uint16
}

type natFlow struct {
	protoPort
	peer netip.AddrPort
}

func newNATDevice(kind NAT, private, public netip.Addr) *natDevice {
	return &natDevice{kind, private, public, map[natFlow]uint16{}, map[protoPort]uint16{}, map[natFlow]time.Time{}}
}

// translateOutbound translates an outbound packet. It returns false if the packet must be dropped.
func (b *natDevice) translateOutbound(p packet, now time.Time) bool {
	if b.kind != NATOneToOne {
		source, destined, ok := p.ports()
		if !ok {
			return false
		}
		peer := netip.AddrPortFrom(p.destination(), destined)
		public := b.publicPortFor(natFlow{protoPort{p.proto(), source}, peer})
		b.lastSent[natFlow{protoPort{p.proto(), public}, peer}] = now
		p.setSourcePort(public)
	}
	p.setSource(b.public)
	return true
}

// translateInbound translates an inbound packet. It returns false if the packet must be dropped.
func (b *natDevice) translateInbound(p packet, now time.Time) bool {
	if b.kind != NATOneToOne {
		source, destined, ok := p.ports()
		if !ok {
			return false
		}
		end := protoPort{p.proto(), destined}
		last, known := b.lastSent[natFlow{end, netip.AddrPortFrom(p.source(), source)}]
		if !known || now.Sub(last) > natFlowIdleTimeout {
			return false
		}
		p.setDestinationPort(b.privatePorts[end])
	}
	p.setDestination(b.private)
	return true
}

func (b *natDevice) publicPortFor(private natFlow) uint16 {
	if b.kind != NATSymmetric {
		private.peer = netip.AddrPort{}
	}
	if port, ok := b.publicPorts[private]; ok {
		return port
	}
	public := private.protoPort
	for {
		if _, taken := b.privatePorts[public]; !taken {
			break
		}
		public.port = max(public.port+1, 1024)
	}
	b.publicPorts[private], b.privatePorts[public] = public.port, private.port
	return public.port
}
