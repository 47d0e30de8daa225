package peerlink

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// A broken path must be noticed before a request is sent into it, so nodes ping their connections. Received packets prove
// nothing, because the path may be broken in only one direction.
const (
	pathTick         = 250 * time.Millisecond // how often paths are checked, and unanswered pings repeated
	busyPingInterval = 500 * time.Millisecond
	idlePingInterval = 1500 * time.Millisecond

	faultlessPingInterval = time.Minute // see Config.Faultless; the first ping still identifies the peer's process

	// These limit the cost of pings in a large cluster. The path to any other peer is checked when a dial stalls.
	maxWatchedPeers     = 64
	maxWatchedIdlePeers = 16 // peers that have neither a connection for requests nor an open stream

	maxBlockedPings = 4 // pings and pongs that wait for one connection's congestion window

	// resetPadding makes a ping large enough for a peer that has restarted to answer it with a stateless reset.
	resetPadding = 32
)

// pingState tracks the pings of one connection. It is safe for concurrent use.
type pingState struct {
	mu           sync.Mutex // guards the rest
	lastSent     time.Time
	pendingSince time.Time // when the oldest unanswered ping was sent
	unanswered   int
	blocked      int
	process      processID // the peer's; zero until its first ping or pong
}

// peerProcess returns the process at the other end, if that is known.
func (c *conn) peerProcess() (nodeProcess, bool) {
	c.pings.mu.Lock()
	defer c.pings.mu.Unlock()
	return nodeProcess{c.claims.ID, c.pings.process}, c.pings.process != processID{}
}

// pending returns when the oldest unanswered ping was sent, and how many there are.
func (p *pingState) pending() (time.Time, int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pendingSince, p.unanswered
}

// overdue reports whether a pong is later than delay and a little packet loss can explain.
func (c *conn) overdue(now time.Time) bool {
	since, n := c.pings.pending()
	return n > 1 && now.Sub(since) > 2*c.rtt()+300*time.Millisecond
}

// ping sends a ping if the previous one is unanswered, or older than interval.
func (l *Link) ping(c *conn, now time.Time, interval time.Duration) {
	if interval > 0 && l.cfg.Faultless != nil && l.cfg.Faultless() {
		interval = faultlessPingInterval
	}

	p := &c.pings
	p.mu.Lock()
	due := p.unanswered > 0 || now.Sub(p.lastSent) >= interval-pathTick/2
	if due {
		p.unanswered++
		if p.unanswered == 1 {
			p.pendingSince = now
		}
		p.lastSent = now
	}
	p.mu.Unlock()
	if due {
		l.sendPing(c, datagramPing, 0)
	}
}

// sendPing sends a ping or a pong without blocking.
func (l *Link) sendPing(c *conn, kind byte, padding int) {
	p := &c.pings
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.blocked >= maxBlockedPings {
		return
	}
	p.blocked++
	l.spawn(func() {
		flags := l.ownFlags()
		if c.streams.Load() > 0 {
			flags |= flagOpenStreams
		}
		message := pingMessage{kind, flags, l.cfg.ConnIDPrefix}.encode()
		_ = c.quicConn.SendDatagram(append(message, make([]byte, padding)...)) // same as a lost packet
		p.mu.Lock()
		defer p.mu.Unlock()
		p.blocked--
	})
}

func (l *Link) ownFlags() (flags byte) {
	if l.processHandedOver.Load() {
		flags |= flagHandedOver
	}
	if l.relays.behindNAT() {
		flags |= flagBehindNAT
	}
	return flags
}

// handlePing answers a ping or records a pong.
func (l *Link) handlePing(c *conn, m pingMessage) {
	c.pings.mu.Lock()
	c.pings.process = m.process
	c.pings.mu.Unlock()

	if m.kind == datagramPing {
		if c.proto == protoPeer && c.outbound && m.flags&flagHandedOver != 0 { // see Flush
			c.retire()
		}
		l.sendPing(c, datagramPong, 0)
		return
	}
	c.peerHasStreams.Store(m.flags&flagOpenStreams != 0)
	c.pings.mu.Lock()
	defer c.pings.mu.Unlock()
	c.pings.unanswered = 0
}

// readPings serves the datagrams of a direct shared connection until it closes.
func (l *Link) readPings(c *conn) {
	for {
		b, err := c.quicConn.ReceiveDatagram(c.quicConn.Context())
		if err != nil {
			return
		}
		if m, ok := decodePing(b); ok {
			l.handlePing(c, m)
			if m.kind == datagramPong {
				l.routes.directAnswered(c.claims.ID)
			}
		}
	}
}

// watchPathsLoop drives all periodic work on pings, legs and routes.
func (l *Link) watchPathsLoop() {
	tick := time.NewTicker(pathTick)
	defer tick.Stop()
	for {
		select {
		case <-l.runCtx.Done():
			return
		case due := <-tick.C:
			l.starvation.observe(time.Since(due))
		}
		now, conns := time.Now(), l.conns.snapshot()
		l.watchSilence(now, conns)
		l.relays.maintain(now)
		l.pingDirectPaths(now, conns)
		l.routes.maintain(now, conns)
	}
}

// pingDirectPaths pings one direct connection to each of the peers that matter most.
func (l *Link) pingDirectPaths(now time.Time, conns []*conn) {
	type watched struct {
		conn      *conn
		lastUse   int64
		important bool
	}
	byPeer, members := map[perigee.NodeID]watched{}, l.relays.directory.Load()
	for _, c := range conns {
		pingable := c.outbound && c.answersDirectPings && c.alive()
		if !pingable || !members.has(c.claims.ID) {
			continue
		}
		w := byPeer[c.claims.ID]
		if w.conn == nil || pingsBefore(c, w.conn) {
			w.conn = c
		}
		w.lastUse = max(w.lastUse, c.lastUse.Load())
		w.important = w.important || c.proto == protoPeer || c.streams.Load() > 0
		byPeer[c.claims.ID] = w
	}

	// The most recently used peers get the budgets first.
	important, idle := maxWatchedPeers, maxWatchedIdlePeers
	for _, w := range slices.SortedFunc(maps.Values(byPeer), func(a, b watched) int { return cmp.Compare(b.lastUse, a.lastUse) }) {
		budget, interval := &idle, idlePingInterval
		if w.important {
			budget = &important
			if now.Sub(time.Unix(0, w.lastUse)) < idlePingInterval {
				interval = busyPingInterval
			}
		}

		// A peer beyond the budget gets no new ping, but one that is already unanswered is followed up.
		since, unanswered := w.conn.pings.pending()
		*budget--
		if *budget < 0 && unanswered == 0 {
			continue
		}

		// The slack keeps a node that is short of CPU time from blaming the path for its own delay.
		if w.conn.overdue(now.Add(-l.starvation.slack())) {
			l.routes.startRelaySearch(w.conn.claims.ID, since)
		}
		l.ping(w.conn, now, interval)
	}
}

// pingsBefore prefers a connection that owes a pong, and then the one that was used last.
func pingsBefore(a, b *conn) bool {
	_, owedA := a.pings.pending()
	_, owedB := b.pings.pending()
	return cmp.Or(cmp.Compare(owedA, owedB), cmp.Compare(a.lastUse.Load(), b.lastUse.Load())) > 0
}
