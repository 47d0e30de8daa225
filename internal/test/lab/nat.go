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
)

const natTimeout = time.Minute // a flow expires after this long without outbound packets

// natDevice translates between a node's private and public address. It is guarded by network.mu.
type natDevice struct {
	kind            NAT
	private, public netip.Addr
	outer           map[flowEnd]uint16 // private port to public port
	inner           map[flowEnd]uint16 // public port to private port
	sent            map[flow]time.Time // when a public port last sent to an address
}

// flowEnd identifies a private or public port of the node.
type flowEnd struct {
	proto byte
	port  uint16
}

type flow struct {
	flowEnd
	peer netip.AddrPort
}

func newBox(kind NAT, private, public netip.Addr) *natDevice {
	return &natDevice{kind, private, public, map[flowEnd]uint16{}, map[flowEnd]uint16{}, map[flow]time.Time{}}
}

// out translates an outbound packet. It returns false if the packet must be dropped.
func (b *natDevice) out(p packet, now time.Time) bool {
	if b.kind == NATCone {
		source, destined, ok := p.ports()
		if !ok {
			return false
		}
		public := b.portFor(flowEnd{p.proto(), source})
		b.sent[flow{flowEnd{p.proto(), public}, netip.AddrPortFrom(p.destined(), destined)}] = now
		p.setSourcePort(public)
	}
	p.setSource(b.public)
	return true
}

// in translates an inbound packet. It returns false if the packet must be dropped.
func (b *natDevice) in(p packet, now time.Time) bool {
	if b.kind == NATCone {
		source, destined, ok := p.ports()
		if !ok {
			return false
		}
		end := flowEnd{p.proto(), destined}
		last, known := b.sent[flow{end, netip.AddrPortFrom(p.source(), source)}]
		if !known || now.Sub(last) > natTimeout {
			return false
		}
		p.setDestinedPort(b.inner[end])
	}
	p.setDestined(b.private)
	return true
}

func (b *natDevice) portFor(private flowEnd) uint16 {
	if port, ok := b.outer[private]; ok {
		return port
	}
	public := private
	for {
		if _, taken := b.inner[public]; !taken {
			break
		}
		public.port = max(public.port+1, 1024)
	}
	b.outer[private], b.inner[public] = public.port, private.port
	return public.port
}
