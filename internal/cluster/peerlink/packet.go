package peerlink

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"

	"github.com/quic-go/quic-go"
)

// MaxPacket is the maximum size of a membership packet in bytes; the receiver would truncate a larger one. Packets are
// never fragmented and tunneled networks have a lower MTU, so 1200 bytes is safer.
const MaxPacket = 1452

// membershipPacket is a membership packet queued for ReadPacket.
type membershipPacket struct {
	data []byte
	from netip.AddrPort
}

// enableNonQUICPackets makes quic-go queue non-QUIC packets, which it does only after the first ReadNonQUICPacket call.
func enableNonQUICPackets(tr *quic.Transport) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_, _, _ = tr.ReadNonQUICPacket(ended, nil) // returns immediately
}

// readNonQUICPackets moves non-QUIC packets from quic-go's 32-entry queue to the Link's queue. New packets are dropped when it
// is full, which is safe because the membership protocol retransmits.
func (l *Link) readNonQUICPackets(tr *quic.Transport) {
	b := make([]byte, MaxPacket)
	for {
		n, from, err := tr.ReadNonQUICPacket(l.runCtx, b)
		if err != nil {
			return
		}
		if isProbe(b[:n]) {
			if tr == l.udpTransport { // probes are never sent through tunnels
				l.reachabilityProber.handle(b[:n], from)
			}
			continue
		}
		if t, ok := from.(*tunnel); ok {
			l.routeOutboundViaTunnel(t)
		}
		l.metrics.packetsIn.Inc()
		select {
		case l.membershipPackets <- membershipPacket{bytes.Clone(b[:n]), addrPort(from)}:
		default:
			l.metrics.packetsDropped.Inc()
		}
	}
}

// ReadPacket waits for a membership packet, copies it to b and returns its length and sender. The packet may be
// truncated if b is shorter than MaxPacket.
func (l *Link) ReadPacket(ctx context.Context, b []byte) (int, netip.AddrPort, error) {
	select {
	case p := <-l.membershipPackets:
		return copy(b, p.data), p.from, nil
	case <-ctx.Done():
		return 0, netip.AddrPort{}, context.Cause(ctx)
	case <-l.runCtx.Done():
		return 0, netip.AddrPort{}, ErrClosed
	}
}

// WritePacket sends a membership packet, whose first two bits must be 0. Errors are a *net.OpError with Op "write" and
// a UDP network, which the membership protocol attributes to the peer instead of this node.
func (l *Link) WritePacket(b []byte, to netip.AddrPort) error {
	err := l.writePacket(b, to)
	if err == nil {
		l.metrics.packetsOut.Inc()
		return nil
	}
	l.metrics.packetsFailed.Inc()
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "write" {
		return op
	}
	return &net.OpError{Op: "write", Net: "udp", Addr: net.UDPAddrFromAddrPort(to), Err: err}
}

func (l *Link) writePacket(b []byte, to netip.AddrPort) error {
	select {
	case <-l.listening:
	default:
		return errors.New("the mesh port is not open yet")
	}
	switch {
	case l.runCtx.Err() != nil:
		return ErrClosed
	case len(b) == 0 || len(b) > MaxPacket:
		return errors.New("packet is empty or too long")
	case b[0]&0xc0 != 0 || isProbe(b):
		return errors.New("packet prefix is reserved for another protocol")
	}
	if l.sendViaRelay(b, to) || l.sendViaTunnel(b, to) {
		return nil
	}
	_, err := l.udpTransport.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return err
}
