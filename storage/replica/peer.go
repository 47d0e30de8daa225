package replica

import (
	"bufio"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	pingInterval   = 500 * time.Millisecond
	silenceTimeout = electionTicks * tickInterval
)

// peer is another node with which this one shares a group.
type peer struct {
	host    *Host
	node    perigee.NodeID
	control outbox
	entries entryStreams
	lease   *leaseLink
	// failures counts the control streams that broke. Pings add it to the incarnation, so that the peer's groups do not
	// sleep through a lost message.
	failures atomic.Uint64

	mu          sync.Mutex // guards the fields below
	heard       time.Time  // last message, or when the peer became known
	resumed     time.Time  // when the pings began, or continued after a pause
	pinged      time.Time
	asked       time.Time // last ping that needs an answer
	silent      bool
	leaving     bool
	incarnation uint64
	echo        echo
	disk        diskPing
}

func (h *Host) peer(node perigee.NodeID) *peer {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := h.peers[node]
	if p == nil {
		p = &peer{
			host:   h,
			node:   node,
			heard:  time.Now(),
			pinged: time.Now(),
			echo:   newEcho(),
			lease:  newLeaseLink(h.leaseClock),
		}
		p.control.peer, p.control.backlog = p, new(atomic.Int64)
		p.entries.byGroup = map[string]*outbox{}
		h.peers[node] = p
	}
	return p
}

func (p *peer) send(e envelope) {
	switch {
	case p.node == "" || p.node == p.host.cfg.Self:
	case !e.bulk:
		p.control.add(e)
	case p.responsive():
		p.entries.outboxFor(p, e.name).add(e)
	}
}

func (p *peer) responsive() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.silent
}

func (p *peer) state() (heard time.Time, leaving bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.heard, p.leaving
}

// receiveMessages reads a stream from another Host until it ends.
func (h *Host) receiveMessages(from perigee.NodeID, body io.Reader) error {
	p, in := h.peer(from), bufio.NewReaderSize(body, 16<<10)
	for {
		e, err := readEnvelope(in)
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case h.ctx.Err() != nil:
			return ErrClosed
		}
		if e.kind == kindPing {
			h.noteMarks(from, e.payload)
		}
		p.noteMessage(e)
		if e.kind != kindPing {
			e.sent = p.estimateSent()
			h.deliver(from, e)
		}
	}
}

// noteMessage wakes the groups that a peer belongs to if it was silent or has restarted.
func (p *peer) noteMessage(e envelope) {
	hasNewEpoch := e.kind == kindPing && p.lease.notePing(e.payload)
	p.mu.Lock()
	changed, restarted := p.silent, e.kind == kindPing && p.incarnation != e.from
	p.heard, p.silent = time.Now(), false
	if e.kind == kindPing {
		p.echo.note(e)
		p.disk = decodeDiskPing(e.payload)
		changed = changed || restarted || p.leaving != (e.flags&flagLeaving != 0)
		p.incarnation, p.leaving = e.from, e.flags&flagLeaving != 0
		if e.flags&flagAnswer == 0 {
			p.asked = p.heard
		}
	}
	p.mu.Unlock()
	if restarted || hasNewEpoch { // its replicas wait for the mark and the epoch in this ping
		p.ping(flagAnswer)
	}
	if changed {
		p.notifyGroups(false)
	} else if hasNewEpoch {
		p.requestLeases()
	}
}

// requestLeases replaces the grants that have ended with the peer's epoch, without waking any group.
func (p *peer) requestLeases() {
	for _, g := range p.host.Running() {
		if s := g.Status(); s.IsLeader && s.Member(p.node) != nil {
			g.enqueue(g.requestLease)
		}
	}
}

func (p *peer) notifyGroups(silent bool) {
	for _, g := range p.host.Running() {
		if g.Status().Member(p.node) != nil {
			g.enqueue(func() { g.peerChanged(p.node, silent) })
		}
	}
}

// watchPeers exchanges pings with all nodes that share a group with this one. The pings replace the heartbeats of
// sleeping groups. It also answers the pings of other nodes, so that they notice a node that is back without its disk.
func (h *Host) watchPeers() {
	ticker := time.NewTicker(pingInterval)
	defer ticker.Stop()
	for {
		nodes := map[perigee.NodeID]bool{}
		for _, g := range h.Running() {
			for _, m := range g.status.Load().Members {
				nodes[m.Node] = true
			}
		}
		delete(nodes, h.cfg.Self)
		for node := range nodes {
			p := h.peer(node)
			p.ping(0)
			if p.fellSilent() {
				p.notifyGroups(true)
			}
		}
		h.mu.Lock()
		peers := slices.Collect(maps.Values(h.peers))
		h.mu.Unlock()
		for _, p := range peers {
			if !nodes[p.node] && p.awaitsAnswer() {
				p.ping(flagAnswer)
			}
		}
		select {
		case <-h.ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

func (p *peer) ping(flags uint64) {
	if p.host.leaving() {
		flags |= flagLeaving
	}
	e := envelope{
		kind:    kindPing,
		from:    p.host.incarnation.Load() + p.failures.Load(),
		flags:   flags,
		payload: p.host.witness.marksFor(p.node),
	}
	p.mu.Lock()
	e.payload = p.host.appendDiskPing(p.lease.appendPing(e.payload))
	p.echo.stamp(&e)
	p.mu.Unlock()
	p.send(e)
}

func (p *peer) awaitsAnswer() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.asked) <= silenceTimeout
}

// fellSilent is called with each ping, and reports whether the peer has just exceeded silenceTimeout.
func (p *peer) fellSilent() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Sub(p.pinged) > silenceTimeout { // this process was paused, or had no group in common with the peer
		p.resumed, p.silent = now, false
	}
	p.pinged = now
	if p.silent || min(now.Sub(p.heard), now.Sub(p.resumed)) <= silenceTimeout {
		return false
	}
	p.silent = true
	return true
}
