package peerlink

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	// homeRelays is the number of legs that every node keeps open. All members compute the same homes for a node, so they
	// can reach it even if it accepts no connections.
	homeRelays = 3

	// maxLegsBehindNAT replaces homeRelays once a node has learned that peers cannot connect to it. A leg to each peer
	// spares that peer the third node.
	maxLegsBehindNAT = 256
	behindNATMemory  = 10 * time.Minute

	directoryRefreshInterval = time.Second
)

// relayNet exchanges envelopes with neighbors, which are the members at the other end of a leg. It forwards the envelopes
// that are meant for other members, and passes the rest to the routeTable. It is safe for concurrent use.
type relayNet struct {
	link *Link
	self nodeKey

	directory      atomic.Pointer[directory]
	behindNATUntil atomic.Int64 // in Unix nanoseconds
	homesCheckedAt time.Time    // used only by maintain

	mu        sync.Mutex // guards the rest, and all neighbors and legs
	neighbors map[perigee.NodeID]*neighbor
	queued    int // packets in all queues
}

// directory is an immutable snapshot of Config.Members.
type directory struct {
	running map[perigee.NodeID]bool
	byKey   map[nodeKey]perigee.NodeID
	readAt  time.Time
}

func (d *directory) has(id perigee.NodeID) bool {
	_, ok := d.running[id]
	return ok
}

// homesOf orders the running members by rendezvous hashing. The node's homes are the first ones that it can connect to.
func (d *directory) homesOf(id perigee.NodeID) []perigee.NodeID {
	key := keyOf(id)
	rank := func(other nodeKey) uint64 {
		x := uint64(key^other) * 0x9e3779b97f4a7c15
		return (x ^ x>>32) * 0x9e3779b97f4a7c15
	}
	var homes []perigee.NodeID
	for _, k := range slices.SortedFunc(maps.Keys(d.byKey), func(a, b nodeKey) int { return cmp.Compare(rank(a), rank(b)) }) {
		if home := d.byKey[k]; home != id && d.running[home] {
			homes = append(homes, home)
		}
	}
	return homes
}

func newRelayNet(l *Link) *relayNet {
	r := &relayNet{link: l, self: keyOf(l.cfg.Identity.Claims().ID), neighbors: map[perigee.NodeID]*neighbor{}}
	r.directory.Store(&directory{})
	return r
}

// members returns a directory that is at most maxAge old.
func (r *relayNet) members(maxAge time.Duration) *directory {
	d := r.directory.Load()
	if r.link.cfg.Members == nil || time.Since(d.readAt) < maxAge {
		return d
	}
	d = &directory{running: r.link.cfg.Members(), byKey: map[nodeKey]perigee.NodeID{}, readAt: time.Now()}
	for id := range d.running {
		d.byKey[keyOf(id)] = id
	}
	r.directory.Store(d)
	return d
}

// lookup returns the member with a key, or "". It looks again for a member that may just have joined.
func (r *relayNet) lookup(key nodeKey) perigee.NodeID {
	if id, ok := r.directory.Load().byKey[key]; ok {
		return id
	}
	return r.members(100 * time.Millisecond).byKey[key]
}

func (r *relayNet) behindNAT() bool { return time.Now().UnixNano() < r.behindNATUntil.Load() }

// send sends a packet to a process of a peer through via, which may be the peer itself. It never blocks.
func (r *relayNet) send(via, peer perigee.NodeID, process processID, packet []byte) {
	e := envelope{datagramForward, keyOf(peer), r.link.cfg.ConnIDPrefix, process, packet}
	if via != peer {
		process = processID{} // any process of the relay will do
	}
	r.enqueue(via, process, e)
}

// handleEnvelope forwards or delivers an envelope from a neighbor. Only members may be its source, its relay and its
// destination. The relay states the source itself, so the sender cannot claim to be another node.
func (r *relayNet) handleEnvelope(sender perigee.NodeID, e envelope) {
	l, senderKey := r.link, keyOf(sender)
	if r.lookup(senderKey) != sender {
		l.metrics.relayRefused.Inc()
		return
	}
	if e.kind == datagramForward && e.node == r.self {
		l.routes.receive(sender, sender, e)
		return
	}
	switch other := r.lookup(e.node); {
	case other == "" || other == sender:
		l.metrics.relayRefused.Inc()
	case e.kind == datagramDeliver:
		l.routes.receive(other, sender, e)
	default:
		l.metrics.relayForwarded.Inc()
		e.kind, e.node = datagramDeliver, senderKey
		r.enqueue(other, e.to, e)
	}
}

func (r *relayNet) enqueue(to perigee.NodeID, process processID, e envelope) {
	p := queuedPacket{e.encode(), process}
	r.mu.Lock()
	defer r.mu.Unlock()
	n, limit := r.neighbor(to), maxQueuedPackets
	n.lastSent = time.Now()
	if leg := n.legFor(process); leg != nil && r.sendOnSpare(leg, p.datagram, n.lastSent) {
		return
	}

	if r.queued >= maxQueuedPacketsTotal {
		limit = minQueuedPackets
	}
	if n.queue.push(flowOf(e.packet), p, limit) {
		r.queued++
	} else {
		r.link.metrics.relayDropped.Inc()
	}
	if !n.writing {
		n.writing = r.link.spawn(func() { r.writeQueue(n) })
	}
}

// writeQueue sends a neighbor's packets until its queue is empty. Packets wait for a leg that is being dialed, so that
// the connections inside do not have to retransmit them.
func (r *relayNet) writeQueue(n *neighbor) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for n.queue.length > 0 {
		p := n.queue.pop()
		r.queued--
		leg := n.legFor(p.process)
		for ; leg == nil && r.dial(n, legRedialDelay); leg = n.legFor(p.process) {
			changed := n.changed
			r.mu.Unlock()
			<-changed // at the latest when the dial ends
			r.mu.Lock()
		}
		r.mu.Unlock()
		if leg == nil || leg.quicConn.SendDatagram(p.datagram) != nil {
			r.link.metrics.relayDropped.Inc()
		}
		r.mu.Lock()
	}
	n.writing = false
}

// maintain keeps the legs to this node's homes open, pings legs and closes those that are dead or unused.
func (r *relayNet) maintain(now time.Time) {
	var homes []perigee.NodeID
	if d := r.members(directoryRefreshInterval); now.Sub(r.homesCheckedAt) >= directoryRefreshInterval {
		homes, r.homesCheckedAt = d.homesOf(r.link.cfg.Identity.Claims().ID), now
	}
	wanted := homeRelays
	if r.behindNAT() {
		wanted = maxLegsBehindNAT
	}
	for _, id := range homes {
		if wanted > 0 && r.keepLeg(id) {
			wanted--
		}
	}
	for _, c := range r.checkLegs(now) {
		c.close(closeCodeUnused, "the leg is unused or unresponsive")
	}
}

// deliverRelayed passes a packet that a peer sent through a relay to QUIC or to the membership protocol.
func (l *Link) deliverRelayed(from relayAddr, packet []byte) {
	if packet[0]&0xc0 != 0 {
		l.relaySocket.deliver(from, packet)
		return
	}
	l.metrics.packetsIn.Inc()
	select {
	case l.membershipPackets <- membershipPacket{bytes.Clone(packet), from.mesh}:
	default:
		l.metrics.packetsDropped.Inc()
	}
}
