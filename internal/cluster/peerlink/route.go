package peerlink

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	// A detour starts when the direct path has been silent for minDirectSilence, and for directHeadStart since the peer
	// first answered through a relay. A peer that is slow, paused or restarting answers on both paths at about the same
	// time, and a dead one on neither.
	minDirectSilence = time.Second
	directHeadStart  = 400 * time.Millisecond

	doubtLifetime = 3 * time.Second // a search ends this long after the last sign of trouble
	routeLifetime = 5 * time.Second // a detour ends when no relay has reached the peer for this long

	relaySearchInterval     = 500 * time.Millisecond // while no relay answers
	relayComparisonInterval = 10 * time.Second       // while one does

	// In a cluster with more than maxRelayCandidates members, a search tries the peer's homes, the members nearest to
	// this node and a random choice of others.
	maxRelayCandidates  = 16
	nearRelayCandidates = 6
)

// routeTable decides which peers are reached through which relay. It is safe for concurrent use. Its lock is taken
// before that of the relayNet.
type routeTable struct {
	link  *Link
	epoch time.Time // the zero of routeProbe.sentAt

	exist atomic.Bool // byPeer is not empty; lookups skip the lock when false

	mu     sync.Mutex // guards byPeer and all routes
	byPeer map[perigee.NodeID]*route
}

// route is the state of a peer whose direct path is or was in doubt, or that sends packets through a relay.
type route struct {
	peer         perigee.NodeID
	active       bool          // new connections and membership packets take the detour
	since        time.Time     // when active last changed
	lastUsed     time.Time     // last packet other than a probe
	lastReceived time.Time     // last such packet from the peer
	slack        time.Duration // starvation.slack at the last tick

	// The direct path.
	doubtSince   time.Time // when it fell silent; zero if it is not in doubt
	doubtRenewed time.Time
	retrying     bool // a dial is testing it
	retryAt      time.Time
	retryBackoff time.Duration
	failedDialAt time.Time // when the last failed test began

	// The chosen relay.
	via          perigee.NodeID // may be the peer itself, over a leg that the peer has opened
	process      processID      // the process of the peer that answers through it
	peerFlags    byte
	rtt          time.Duration
	provenAt     time.Time // first answer since the doubt began
	answeredAt   time.Time
	probedAt     time.Time
	pendingSince time.Time // when the oldest unanswered probe was sent
	searchedAt   time.Time
	searches     int // since the last search that lacked a relay

	// What the peer does.
	returnPaths     []returnPath // most recent first
	peerActiveUntil time.Time    // the peer takes a detour to this node
}

// returnPath is the relay through which a process of the peer last sent a packet.
type returnPath struct {
	process processID
	via     perigee.NodeID
}

// route returns the route to a peer, creating it if necessary. The caller must hold mu.
func (t *routeTable) route(peer perigee.NodeID) *route {
	r := t.byPeer[peer]
	if r == nil {
		r = &route{peer: peer, lastUsed: time.Now()}
		t.byPeer[peer] = r
		t.exist.Store(true)
	}
	return r
}

// with calls f with the route to a peer, if there is one.
func (t *routeTable) with(peer perigee.NodeID, f func(*route)) {
	if !t.exist.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byPeer[peer]; r != nil {
		f(r)
	}
}

// relayWorks reports whether the chosen relay answers its probes.
func (r *route) relayWorks(now time.Time) bool {
	late := !r.pendingSince.IsZero() && now.Sub(r.pendingSince) > r.rtt+r.rtt/2+pathTick/2+r.slack
	return r.via != "" && !late && now.Sub(r.answeredAt) < routeLifetime
}

// nextHop returns the relay for a packet to a process of the peer, or "". During an upgrade, the chosen relay may know
// only the other process.
func (r *route) nextHop(process processID, now time.Time) perigee.NodeID {
	i := slices.IndexFunc(r.returnPaths, func(p returnPath) bool { return p.process == process })
	chosenRelayFits := r.relayWorks(now) && (i < 0 || process == r.process)
	if len(r.returnPaths) == 0 || chosenRelayFits {
		return r.via
	}
	return r.returnPaths[max(i, 0)].via
}

// send sends a packet of a relayed connection.
func (t *routeTable) send(peer perigee.NodeID, packet []byte) {
	t.with(peer, func(r *route) { t.sendOn(r, packet) })
}

func (t *routeTable) sendOn(r *route, packet []byte) {
	process := destinationProcess(packet)
	r.lastUsed = time.Now()
	if via := r.nextHop(process, r.lastUsed); via != "" {
		t.link.relays.send(via, r.peer, process, packet)
	}
}

// receive handles a packet that a peer has sent through via.
func (t *routeTable) receive(peer, via perigee.NodeID, e envelope) {
	if p, ok := decodeRouteProbe(e.packet); ok {
		t.handleProbe(peer, via, e.from, p)
		return
	}
	addr, ok := t.link.cfg.Addr(peer)
	if !ok || isProbe(e.packet) {
		return
	}
	t.mu.Lock()
	r := t.route(peer)
	r.lastUsed = time.Now()
	r.lastReceived = r.lastUsed
	r.noteReturnPath(returnPath{e.from, via})
	t.mu.Unlock()
	t.link.deliverRelayed(relayAddr{peer, addr}, e.packet)
}

func (r *route) noteReturnPath(p returnPath) {
	if len(r.returnPaths) > 0 && r.returnPaths[0] == p {
		return
	}
	others := slices.DeleteFunc(r.returnPaths, func(o returnPath) bool { return o.process == p.process })
	r.returnPaths = append([]returnPath{p}, others[:min(len(others), 2)]...)
}

func (t *routeTable) handleProbe(peer, via perigee.NodeID, process processID, p routeProbe) {
	l, now := t.link, time.Now()
	l.silence.note(peer, true, now) // relayed connections carry no pings
	if p.kind == routeProbeReply {
		if rtt := now.Sub(t.epoch) - p.sentAt; rtt >= 0 && rtt < routeLifetime {
			t.with(peer, func(r *route) { t.recordAnswer(r, via, process, p.flags, rtt, now) })
		}
		return
	}
	if p.flags&flagCannotDialIn != 0 {
		l.relays.behindNATUntil.Store(now.Add(behindNATMemory).UnixNano())
	}
	l.relays.send(via, peer, process, routeProbe{routeProbeReply, l.ownFlags(), p.sentAt}.encode())
	if p.flags&flagRouteActive != 0 {
		t.mu.Lock()
		r := t.route(peer)
		r.peerActiveUntil = now.Add(routeLifetime)
		r.noteReturnPath(returnPath{process, via})
		t.mu.Unlock()
		l.relays.keepLeg(peer) // succeeds if only the peer's dials are blocked, and then makes the relay unnecessary
		t.examine(peer)
	}
}

// recordAnswer chooses a relay if the current one has failed or is clearly slower.
func (t *routeTable) recordAnswer(r *route, via perigee.NodeID, process processID, flags byte, rtt time.Duration, now time.Time) {
	clearlyFaster := rtt < r.rtt-r.rtt/16-time.Millisecond-r.slack
	asFastWithoutRelay := via == r.peer && rtt < r.rtt+r.rtt/16
	switch {
	case via == r.via && r.relayWorks(now):
		r.rtt = min(rtt, r.rtt+(rtt-r.rtt)/16) // rises slowly, so that a burst of traffic does not change the relay
	case !r.relayWorks(now) || clearlyFaster || asFastWithoutRelay:
		if r.active && via != r.via {
			t.link.log.Info("changed the relay to a peer", "peer", string(r.peer), "relay", string(via), "rtt", rtt)
		}
		r.via, r.rtt = via, rtt
	default:
		return
	}
	r.process, r.peerFlags, r.answeredAt, r.pendingSince = process, flags, now, time.Time{}
	if r.provenAt.IsZero() {
		r.provenAt = now
	}
}

// relayLost replaces a relay whose last leg has closed, without waiting for a probe to time out.
func (t *routeTable) relayLost(via perigee.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.byPeer {
		if now := time.Now(); r.via == via && r.relayWorks(now) {
			r.pendingSince = now.Add(-routeLifetime)
			t.search(r, now)
		}
	}
}

// maintain probes the routes, and starts and ends detours.
func (t *routeTable) maintain(now time.Time, conns []*conn) {
	if !t.exist.Load() {
		return
	}

	carrying := map[perigee.NodeID]bool{}
	for _, c := range conns {
		if c.relayed {
			carrying[c.claims.ID] = true
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	for peer, r := range t.byPeer {
		r.slack = t.link.starvation.slack()
		if now.Sub(r.doubtRenewed) > doubtLifetime+r.slack {
			r.doubtSince = time.Time{}
		}

		inDoubt, unused := !r.doubtSince.IsZero(), now.Sub(r.lastUsed) > t.link.cfg.UnusedTimeout
		switch {
		case r.active && (unused || r.isSilent(now)):
			t.endDetour(r, "ended the detour to a peer, because it is unused or no relay reaches the peer")
		case !r.active && inDoubt && r.onlyRelayAnswers(now):
			t.startDetour(r, now)
		}

		if r.active || (inDoubt && r.proven(now)) {
			t.retryDirect(r, now)
		}
		switch {
		case r.active || inDoubt || carrying[peer]: // connections finish on the detour after it has ended
			t.probe(r, now)
		case unused && !r.retrying && now.After(r.peerActiveUntil):
			delete(t.byPeer, peer)
		}
	}
	t.exist.Store(len(t.byPeer) > 0)
}

// isSilent reports whether nothing has come back over the detour for routeLifetime. Probes alone do not tell, because on a
// busy detour they may be late or dropped.
func (r *route) isSilent(now time.Time) bool {
	return min(now.Sub(r.answeredAt), now.Sub(r.lastReceived)) > routeLifetime+r.slack
}

// proven reports whether the peer has answered through a relay since the doubt began, and still does.
func (r *route) proven(now time.Time) bool { return !r.provenAt.IsZero() && r.relayWorks(now) }

// onlyRelayAnswers reports whether a direct path in doubt has been silent for long enough to start a detour.
func (r *route) onlyRelayAnswers(now time.Time) bool {
	return r.proven(now) && now.Sub(r.provenAt) >= directHeadStart+r.slack && now.Sub(r.doubtSince) >= minDirectSilence
}

// probe tests the chosen relay, and all candidates when a search is due.
func (t *routeTable) probe(r *route, now time.Time) {
	interval := relayComparisonInterval
	if !r.relayWorks(now) {
		interval, r.searches = relaySearchInterval, 0
	} else if r.searches < 3 { // the first results include the handshakes of new legs
		interval = time.Second
	}

	probeIsDue := now.Sub(r.lastUsed) < time.Second || now.Sub(r.probedAt) >= time.Second || !r.pendingSince.IsZero()
	switch {
	case now.Sub(r.searchedAt) >= interval-pathTick/2+r.slack:
		t.search(r, now)
	case r.via != "" && probeIsDue:
		t.sendProbe(r, r.via, now)
	}
}

func (t *routeTable) sendProbe(r *route, via perigee.NodeID, now time.Time) {
	p := routeProbe{kind: routeProbeRequest, sentAt: time.Since(t.epoch)}
	if via == r.via {
		r.probedAt = now
		if r.pendingSince.IsZero() {
			r.pendingSince = now
		}
		if r.active {
			p.flags |= flagRouteActive
			if openedAt, _, ok := t.link.relays.inboundLeg(r.peer); ok && openedAt.Before(r.failedDialAt) {
				p.flags |= flagCannotDialIn
			}
		}
	}
	t.link.relays.send(via, r.peer, processID{}, p.encode())
}

// search probes the peer through every candidate. recordAnswer picks the best.
func (t *routeTable) search(r *route, now time.Time) {
	r.searchedAt = now
	r.searches++
	members := t.link.relays.directory.Load()
	candidates := map[perigee.NodeID]bool{r.via: true}
	for _, p := range r.returnPaths {
		candidates[p.via] = true // the peer's own search has covered the members near it
	}
	if members.running[r.peer] {
		for _, id := range relayCandidates(members.homesOf(r.peer), t.link.RTT) {
			candidates[id] = true
		}
	}
	_, _, candidates[r.peer] = t.link.relays.inboundLeg(r.peer)
	for _, via := range slices.Sorted(maps.Keys(candidates)) {
		if candidates[via] && members.has(via) {
			t.sendProbe(r, via, now)
		}
	}
}

// relayCandidates selects from the running members, which are given in the order of the peer's homes.
func relayCandidates(members []perigee.NodeID, rtt func(perigee.NodeID) (time.Duration, bool)) []perigee.NodeID {
	if len(members) <= maxRelayCandidates {
		return members
	}
	rest, distance := members[2*homeRelays:], map[perigee.NodeID]time.Duration{}
	for _, id := range rest {
		d, known := rtt(id)
		distance[id] = d
		if !known {
			distance[id] = time.Hour
		}
	}
	slices.SortFunc(rest, func(a, b perigee.NodeID) int { return cmp.Compare(distance[a], distance[b]) })
	rest = rest[nearRelayCandidates:]
	rand.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	return members[:maxRelayCandidates]
}
