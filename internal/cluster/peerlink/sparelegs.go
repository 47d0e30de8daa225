package peerlink

import (
	"context"
	"crypto/tls"
	"io"
	"net/netip"
	"slices"
	"time"

	"github.com/quic-go/quic-go"
)

// Datagrams are subject to congestion control too, so all connections on a detour share the window of each leg. The sender on a
// congested leg therefore dials spare legs, which carry only its envelopes and close with the leg. See congestion.go.

const (
	spareLegQueue = 128 // packets; covers the burst of a small body

	// wideLegWindow is the congestion window from which a leg does without spares. Such a leg is usually full of one large
	// body, which would overflow the queue of a spare that is still in slow start.
	wideLegWindow = 4 * initialWindow

	// spareLegRetryDelay follows a refusal.
	spareLegRetryDelay = 10 * time.Second
)

// spareLegs distributes the connections inside a leg over its spares. It is guarded by relayNet.mu.
type spareLegs struct {
	open       []*spareLeg
	dialing    int
	retryAt    time.Time
	congestion congestionMark
	flows      map[byte]spareFlow // by a random byte of the connection ID; nil without spares
}

type spareLeg struct {
	*conn
	queue chan []byte // never closed
}

// spareFlow is where the packets of a relayed connection go. They stay there until a pause, because reordering looks like loss.
type spareFlow struct {
	spare    *spareLeg
	lastSent time.Time
}

// sendOnSpare counts an encoded envelope for a leg, and reports whether a spare has taken it. The caller must hold mu.
func (r *relayNet) sendOnSpare(leg *leg, datagram []byte, now time.Time) bool {
	if leg.quicConn.ConnectionStats().CongestionWindow >= wideLegWindow {
		return false
	}

	carrier, spare := leg.conn, leg.spareFor(datagram[envelopeHeaderSize:], now)
	if spare != nil {
		carrier = spare.conn
	}
	if _, first := carrier.gauge.add(len(datagram), carrier.quicConn.ConnectionStats(), now); first {
		r.growLeg(leg, now)
	}
	if spare == nil {
		return false
	}

	spare.lastUse.Store(now.UnixNano())
	select {
	case spare.queue <- datagram:
	default:
		r.link.metrics.relayDropped.Inc()
	}
	return true
}

// spareFor returns the spare for a packet, or nil for the leg itself.
func (leg *leg) spareFor(packet []byte, now time.Time) *spareLeg {
	s := &leg.spares
	if len(s.open) == 0 || !s.congestion.recent() {
		s.flows = nil
		return nil
	}
	if flowOf(packet) == 0 { // probes must test the leg
		return nil
	}

	flow := s.flows[packet[5]]
	hasSpare := flow.spare != nil && flow.spare.alive()
	paused := hasSpare && now.Sub(flow.lastSent) > leg.rtt()/4 && len(flow.spare.queue) == 0
	if !hasSpare || paused {
		flow.spare = slices.MaxFunc(s.open, func(a, b *spareLeg) int { return int(a.room(now) - b.room(now)) })
	}
	if s.flows == nil {
		s.flows = map[byte]spareFlow{}
	}
	s.flows[packet[5]] = spareFlow{flow.spare, now}
	return flow.spare
}

// growLeg dials a spare unless enough of them have room. The caller must hold mu.
func (r *relayNet) growLeg(leg *leg, now time.Time) {
	s := &leg.spares
	s.congestion.set(now)

	ready := 0
	for _, spare := range s.open {
		if spare.room(now) >= initialWindow/4 {
			ready++
		}
	}
	if ready >= readySpares || s.dialing >= maxSpareDials || now.Before(s.retryAt) {
		return
	}
	if r.link.spawnSpare(leg.conn, len(s.open)+s.dialing, func() { r.runSpare(leg) }) {
		s.dialing++
	}
}

// runSpare dials a spare leg, and sends its queue until it is idle or closes.
func (r *relayNet) runSpare(leg *leg) {
	l, s := r.link, &leg.spares
	conf := clientQUICConfig(l.cfg.IdleTimeout, l.cfg.KeepAlive)
	conf.EnableDatagrams = true
	c, err := l.dialWith(poolKey{proto: protoLane, node: leg.claims.ID}, leg.rtt(), func(ctx context.Context, _ netip.AddrPort, tlsConf *tls.Config) (*quic.Conn, error) {
		return l.connectBeside(ctx, leg.conn, tlsConf, conf)
	})
	retryDelay := initialDialBackoff
	if err == nil {
		defer l.unregister(c)
		defer c.close(closeCodeUnused, reasonUnused)
		defer c.closeWith(leg.conn)()
		err, retryDelay = l.attachSpareLeg(c, leg), spareLegRetryDelay
	}

	r.mu.Lock()
	s.dialing--
	if err != nil {
		s.retryAt = time.Now().Add(retryDelay)
		r.mu.Unlock()
		return
	}
	spare := &spareLeg{c, make(chan []byte, spareLegQueue)}
	s.open = append(s.open, spare)
	r.mu.Unlock()

	spare.writeQueue()

	r.mu.Lock()
	defer r.mu.Unlock()
	s.open = slices.DeleteFunc(s.open, func(o *spareLeg) bool { return o == spare })
}

// attachSpareLeg names the leg that c belongs to, and waits until the neighbor agrees by ending the stream.
func (l *Link) attachSpareLeg(c *conn, leg *leg) error {
	st, err := c.quicConn.OpenStream()
	if err != nil {
		return err
	}
	_ = st.SetDeadline(time.Now().Add(l.cfg.HeadTimeout)) // never fails

	w := frameWriter{w: st}
	w.writeFrame(frameSpareLeg, func(b []byte) []byte { return appendString(b, leg.sharedID()) })
	if err := w.flush(); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, st)
	return err
}

func (s *spareLeg) writeQueue() {
	tick := time.NewTicker(spareTimeout / 4)
	defer tick.Stop()
	for {
		select {
		case datagram := <-s.queue:
			_ = s.quicConn.SendDatagram(datagram) // same as a lost packet
		case now := <-tick.C:
			if s.idleDuration(now) >= spareTimeout {
				return
			}
		case <-s.quicConn.Context().Done():
			return
		}
	}
}

// serveSpare reads the envelopes of an inbound spare leg until it closes. It returns at once to refuse the spare.
func (r *relayNet) serveSpare(c *conn, request *quic.Stream, legID string) {
	r.mu.Lock()
	legs := slices.Clone(r.neighbor(c.claims.ID).legs)
	r.mu.Unlock()
	i := slices.IndexFunc(legs, func(leg *leg) bool { return leg.sharedID() == legID })
	if i < 0 || r.link.isCrowded(protoLane) {
		return
	}

	defer c.closeWith(legs[i].conn)()
	_ = request.Close() // fails only if the connection has closed
	for {
		b, err := c.quicConn.ReceiveDatagram(c.quicConn.Context())
		if err != nil {
			return
		}
		if e, ok := decodeEnvelope(b); ok {
			r.handleEnvelope(c.claims.ID, e)
		}
	}
}
