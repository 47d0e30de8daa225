package peerlink

import (
	"context"
	"crypto/tls"
	"net/netip"
	"slices"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
)

const (
	legRedialDelay     = 500 * time.Millisecond // after a failed dial, if packets are waiting
	homeRedialDelay    = 10 * time.Second       // after a failed dial, otherwise
	legRTTGuess        = 400 * time.Millisecond // generous, so that a busy peer is not moved to TCP for the sake of a leg
	legUnusedTimeout   = time.Minute            // longer than relayComparisonInterval, so that spare relays stay ready
	legPingInterval    = 5 * time.Second        // for a leg without traffic
	legDeadAfterPings  = 4                      // unanswered pings, and an overdue pong, that close a leg
	maxLegsPerNeighbor = 8                      // two directions for two processes on each side
)

// neighbor is a member with which this node exchanges envelopes. It is guarded by relayNet.mu.
type neighbor struct {
	id      perigee.NodeID
	legs    []*leg        // oldest first
	changed chan struct{} // closed and replaced when a leg opens or a dial ends

	queue    fairQueue
	writing  bool // writeQueue is running
	lastSent time.Time
	lastKept time.Time // last call of keepLeg

	dialing  bool
	failedAt time.Time // when the last dial failed; zero after a success
}

// leg is a direct connection that carries envelopes in both directions, whichever side has dialed it.
type leg struct {
	*conn

	// The peer reports these. They are guarded by relayNet.mu.
	process processID
	flags   byte

	spares spareLegs
}

// neighbor returns the neighbor with an ID, creating it if necessary. The caller must hold mu.
func (r *relayNet) neighbor(id perigee.NodeID) *neighbor {
	n := r.neighbors[id]
	if n == nil {
		n = &neighbor{id: id, changed: make(chan struct{})}
		r.neighbors[id] = n
	}
	return n
}

func (n *neighbor) notify() {
	close(n.changed)
	n.changed = make(chan struct{})
}

// legFor returns the leg for a packet, or nil. It does what the kernel does for the UDP socket during an upgrade: a
// process gets the packets of its own connections, and the serving process gets the rest.
func (n *neighbor) legFor(process processID) (best *leg) {
	bestRank, now := 0, time.Now()
	for _, leg := range n.legs {
		rank := 0
		switch {
		case !leg.alive():
			continue
		case leg.process == process && process != processID{}:
			rank = 4
		case leg.flags&flagHandedOver == 0:
			rank = 2
		default:
			continue
		}
		if len(n.legs) > 1 && leg.overdue(now) {
			rank--
		}
		if rank > bestRank {
			best, bestRank = leg, rank
		}
	}
	return best
}

// keepLeg keeps an outbound leg to a member open. It reports whether there is one, or is likely to be one soon.
func (r *relayNet) keepLeg(id perigee.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.neighbor(id)
	n.lastKept = time.Now()
	if slices.ContainsFunc(n.legs, func(leg *leg) bool { return leg.outbound && leg.flags&flagHandedOver == 0 }) {
		return true
	}
	r.dial(n, homeRedialDelay)
	return n.failedAt.IsZero()
}

// inboundLeg returns when a member opened its oldest leg to this node, and the flags that it has sent on it.
func (r *relayNet) inboundLeg(id perigee.NodeID) (openedAt time.Time, flags byte, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.neighbors[id]; n != nil {
		for _, leg := range n.legs {
			if !leg.outbound && leg.flags&flagHandedOver == 0 && !leg.overdue(time.Now()) {
				return leg.openedAt, leg.flags, true
			}
		}
	}
	return time.Time{}, 0, false
}

// dial opens a leg in the background, unless a dial has failed within delay. It reports whether a dial is in progress.
// The caller must hold mu.
func (r *relayNet) dial(n *neighbor, delay time.Duration) bool {
	if n.dialing || time.Since(n.failedAt) < delay {
		return n.dialing
	}
	l := r.link
	n.dialing = l.spawn(func() {
		conf := clientQUICConfig(l.cfg.IdleTimeout, l.cfg.KeepAlive)
		conf.EnableDatagrams = true
		c, err := l.dialWith(poolKey{proto: protoRelay, node: n.id}, 0, func(ctx context.Context, addr netip.AddrPort, tlsConf *tls.Config) (*quic.Conn, error) {
			return l.connect(ctx, addr, tlsConf, conf, legRTTGuess)
		})
		var opened *leg
		if err == nil {
			opened = r.addLeg(c)
		}
		r.mu.Lock()
		n.dialing, n.failedAt = false, (time.Time{})
		if err != nil {
			n.failedAt = time.Now()
		}
		n.notify()
		r.mu.Unlock()
		if err == nil {
			r.serveLeg(opened)
			l.unregister(c)
		}
	})
	return n.dialing
}

func (r *relayNet) addLeg(c *conn) *leg {
	added := &leg{conn: c}
	r.mu.Lock()
	n := r.neighbor(c.claims.ID)
	n.legs = append(n.legs, added)
	excess := slices.Clone(n.legs[:max(0, len(n.legs)-maxLegsPerNeighbor)])
	n.notify()
	r.mu.Unlock()
	for _, leg := range excess {
		leg.close(closeCodeTooManyConns, "too many legs")
	}
	r.link.ping(c, time.Now(), 0) // tells the peer which process this is
	r.link.routes.retryDirectSoon(c.claims.ID)
	return added
}

// serveLeg reads a leg's datagrams until it closes.
func (r *relayNet) serveLeg(c *leg) {
	l, id, ctx := r.link, c.claims.ID, c.quicConn.Context()
	l.spawn(func() {
		if _, err := c.quicConn.AcceptStream(ctx); err == nil { // nobody would read it
			c.close(closeCodeRefused, "a leg carries no streams")
		}
	})

	for {
		b, err := c.quicConn.ReceiveDatagram(ctx)
		if err != nil {
			break
		}
		if e, ok := decodeEnvelope(b); ok {
			if e.kind == datagramForward {
				r.mu.Lock()
				c.process = e.from // in case the first ping was lost
				r.mu.Unlock()
			}
			r.handleEnvelope(id, e)
		} else if m, ok := decodePing(b); ok {
			r.mu.Lock()
			c.process, c.flags = m.process, m.flags|c.flags&flagHandedOver
			r.mu.Unlock()
			l.handlePing(c.conn, m)
			if m.flags&flagBehindNAT != 0 && !c.outbound {
				l.routes.examine(id)
			}
		}
	}
	r.removeLeg(c)
}

// removeLeg forgets a closed leg. If it was the neighbor's last, the routes through that neighbor need another relay.
func (r *relayNet) removeLeg(c *leg) {
	id := c.claims.ID
	r.mu.Lock()
	n := r.neighbor(id)
	n.legs = slices.DeleteFunc(n.legs, func(o *leg) bool { return o == c })
	if c.outbound && time.Since(c.openedAt) < legRedialDelay { // in TLS 1.3, a refusal follows the handshake
		n.failedAt = time.Now()
	}
	last := n.legFor(processID{}) == nil
	r.mu.Unlock()

	if last {
		r.link.routes.relayLost(id)
	}
}

// checkLegs pings the legs, forgets unused neighbors, and returns the legs that should be closed.
func (r *relayNet) checkLegs(now time.Time) (expired []*leg) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, n := range r.neighbors {
		unused := min(now.Sub(n.lastSent), now.Sub(n.lastKept)) >= legUnusedTimeout
		inactive := len(n.legs) == 0 && !n.dialing && !n.writing
		if unused && inactive {
			delete(r.neighbors, id)
		}

		interval := legPingInterval
		if now.Sub(n.lastSent) < idlePingInterval {
			interval = busyPingInterval
		}
		for _, leg := range n.legs {
			_, unanswered := leg.pings.pending()
			unwanted := (leg.outbound && unused) || leg.retired.Load()
			dead := unanswered > legDeadAfterPings && leg.overdue(now.Add(-2*r.link.starvation.slack()))
			if unwanted || dead {
				expired = append(expired, leg)
			} else {
				r.link.ping(leg.conn, now, interval)
			}
		}
	}
	return expired
}

// announce tells all neighbors at once that this process's flags have changed.
func (r *relayNet) announce() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.neighbors {
		for _, leg := range n.legs {
			r.link.ping(leg.conn, time.Now(), 0)
		}
	}
}
