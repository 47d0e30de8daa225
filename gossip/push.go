package gossip

import (
	"cmp"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
)

const (
	pushBatchDelay             = 5 * time.Millisecond // batches writes that occur close together
	pushTimeout                = 5 * time.Second      // timeout for each pushed message, including connection setup
	regionalFanout             = 4                    // number of same-region peers to push to; see choosePushPeers
	maxBroadcastPeers          = 5                    // with at most this many peers, push to all of them
	crossRegionPushProbability = 0.25                 // probability of also pushing to another region
	maxOutboxRecords           = 4096                 // maximum records queued per peer
	maxForwardedRecords        = 64                   // largest batch of fetched records that is forwarded

	// Per-peer rate limit on signature verification. It is high enough for a new node that is catching up. Anything
	// over the limit arrives later through anti-entropy.
	signatureChecksPerSecond = 2000 // records and status updates per second
	signatureCheckBurst      = 8192
)

// choosePushPeers chooses the recipients of a push, and reports whether they are all peers. In a larger cluster it
// picks four peers in the region. The first is this node's successor by name, so every node is reached even if random
// selection misses it. For ReachAll, peers in other regions fill unused slots, and one more is added with probability
// crossRegionPushProbability.
func choosePushPeers(self perigee.NodeID, peers []Peer, region perigee.Region, reach Reach, chance *rand.Rand) (chosen []Peer, all bool) {
	if len(peers) <= maxBroadcastPeers {
		return peers, true
	}
	mixed := slices.Clone(peers)
	slices.SortFunc(mixed, func(a, b Peer) int { return cmp.Compare(a.ID, b.ID) })
	next := nextPeerInRegion(self, mixed, region)
	chance.Shuffle(len(mixed), func(i, j int) { mixed[i], mixed[j] = mixed[j], mixed[i] })
	slices.SortStableFunc(mixed, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(boolToInt(a.Region != region), boolToInt(b.Region != region)), cmp.Compare(boolToInt(a.ID != next), boolToInt(b.ID != next)))
	})
	far := slices.IndexFunc(mixed, func(p Peer) bool { return p.Region != region })
	if reach == ReachNear {
		if far < 0 {
			far = len(mixed)
		}
		return mixed[:min(far, regionalFanout)], false
	}
	chosen = mixed[:regionalFanout]
	if far >= 0 && chance.Float64() < crossRegionPushProbability {
		if far = max(far, regionalFanout); far < len(mixed) {
			chosen = mixed[:regionalFanout:regionalFanout]
			chosen = append(chosen, mixed[far])
		}
	}
	return chosen, false
}

// nextPeerInRegion returns the next peer by name in the region, wrapping around at the end.
func nextPeerInRegion(self perigee.NodeID, sorted []Peer, region perigee.Region) (next perigee.NodeID) {
	for _, p := range sorted {
		if p.Region != region {
			continue
		}
		if next == "" || (next < self && p.ID > self) {
			next = p.ID
		}
	}
	return next
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// addPeerPerRegion adds one peer from each region that has none in chosen, so that a new update reaches all regions
// immediately.
func addPeerPerRegion(chosen, peers []Peer, region perigee.Region, chance *rand.Rand) []Peer {
	has := map[perigee.Region]bool{region: true}
	for _, p := range chosen {
		has[p.Region] = true
	}
	chosen = slices.Clone(chosen)
	for _, i := range chance.Perm(len(peers)) {
		if p := peers[i]; !has[p.Region] {
			has[p.Region] = true
			chosen = append(chosen, p)
		}
	}
	return chosen
}

// selectPushPeers returns the peers to push to immediately and the fallbacks to try next. Larger clusters leave
// suspects out of the first group. The begins argument means that the update originates on this node.
func (c *Core) selectPushPeers(reach Reach, begins bool) (first, rest []Peer, all bool) {
	peers := slices.DeleteFunc(slices.Clone(c.peers), func(p Peer) bool { return p.ID == "" })
	sure := slices.DeleteFunc(slices.Clone(peers), func(p Peer) bool { return p.Suspect })
	if len(peers) <= maxBroadcastPeers || len(sure) <= maxBroadcastPeers {
		sure = peers
	}
	first, all = choosePushPeers(c.self, sure, c.region, reach, c.rng)
	if begins && reach == ReachAll && !all {
		first = addPeerPerRegion(first, sure, c.region, c.rng)
	}
	for _, p := range peers {
		if len(first)+len(rest) < maxReplicationPeers && !slices.Contains(first, p) {
			rest = append(rest, p)
		}
	}
	return first, rest, all
}

// forwardUpdates forwards new records and status updates to peers.
func (c *Core) forwardUpdates(now time.Time, entries []*recordEntry, rows map[perigee.NodeID][]byte, src recordSource) {
	if src.forwardScope == ReachOne || len(entries)+len(rows) == 0 {
		return
	}
	first, _, all := c.selectPushPeers(src.forwardScope, src.fromNode == "")
	for _, to := range first {
		if to.ID != src.fromNode {
			c.enqueuePush(now, to, entries, rows, forwardingScope(src.forwardScope, all), nil)
		}
	}
}

// forwardingScope returns the scope in which recipients should forward a push. They need not forward it if it went to
// all peers.
func forwardingScope(reach Reach, all bool) Reach {
	if all {
		return ReachOne
	}
	return reach
}

// pushOwnStatus sends this node's status. If the caller waits for an Outcome, the fallback peers receive it too.
func (c *Core) pushOwnStatus(now time.Time, e Own) {
	first, rest, all := c.selectPushPeers(e.Reach, true)
	rows := map[perigee.NodeID][]byte{c.self: e.Row.raw}
	if e.Number == 0 {
		c.forwardUpdates(now, nil, rows, recordSource{forwardScope: e.Reach})
		return
	}
	left := len(first) + len(rest)
	answered := func(time.Time, pushResult) {
		left--
		if left == 0 {
			c.effects.Outcomes = append(c.effects.Outcomes, Outcome{Number: e.Number})
		}
	}
	if left == 0 {
		left = 1
		answered(now, pushResult{})
		return
	}
	for _, to := range slices.Concat(first, rest) {
		c.enqueuePush(now, to, nil, rows, forwardingScope(e.Reach, all), answered)
	}
}

// pushResult is one peer's response to a push.
type pushResult struct {
	node      perigee.NodeID
	storedIDs map[perigee.Digest]bool // IDs of the records that the peer has on disk
	err       error
}

// outbox queues updates for one peer and exists only while there are any. One message is in flight at a time, and
// updates that arrive meanwhile go into the next. Overflow is dropped and later repaired by anti-entropy.
type outbox struct {
	to               Peer
	sendAt           time.Time
	inFlight         bool // a message is in flight
	records          map[perigee.Digest][]byte
	recordIDsInOrder []perigee.Digest
	statuses         map[perigee.NodeID][]byte
	forwardScope     Reach
	resultCallbacks  []func(time.Time, pushResult)
	idsStoredByPeer  map[perigee.Digest]bool
}

// enqueuePush queues records and status updates for one peer. If the answer callback is not nil, it is called exactly
// once.
func (c *Core) enqueuePush(now time.Time, to Peer, records []*recordEntry, rows map[perigee.NodeID][]byte, reach Reach, answer func(time.Time, pushResult)) {
	if !c.started {
		if answer != nil {
			answer(now, pushResult{node: to.ID, err: errors.New("gossip is not running")})
		}
		return
	}
	box := c.outboxes[to.ID]
	if box == nil {
		box = &outbox{
			to:              to,
			sendAt:          now.Add(pushBatchDelay),
			records:         map[perigee.Digest][]byte{},
			statuses:        map[perigee.NodeID][]byte{},
			idsStoredByPeer: map[perigee.Digest]bool{},
		}
		c.outboxes[to.ID] = box
	}
	if !c.sharesRecordsWith(to.ID) {
		records = nil
	}
	for _, e := range records {
		if box.records[e.id] != nil {
			continue
		}
		if len(box.recordIDsInOrder) >= maxOutboxRecords && answer == nil {
			c.effects.Counts.Dropped++
			break
		}
		box.records[e.id] = e.raw
		box.recordIDsInOrder = append(box.recordIDsInOrder, e.id)
	}
	maps.Copy(box.statuses, rows)
	box.forwardScope = max(box.forwardScope, reach)
	if answer != nil {
		box.resultCallbacks = append(box.resultCallbacks, answer)
	}
}

// flushOutboxes sends one message from each outbox that is due and removes empty outboxes.
func (c *Core) flushOutboxes(now time.Time) {
	for _, id := range slices.Sorted(maps.Keys(c.outboxes)) {
		box := c.outboxes[id]
		if box.inFlight || now.Before(box.sendAt) {
			continue
		}
		ask, waiting := box.nextRequest()
		if ask == nil {
			delete(c.outboxes, id)
			continue
		}
		box.inFlight = true
		c.callPeer(box.to, ask, pushTimeout, func(now time.Time, m Message, err error) { c.handlePushResponse(now, box, waiting, m, err) })
	}
}

func (c *Core) handlePushResponse(now time.Time, box *outbox, waiting []func(time.Time, pushResult), m Message, err error) {
	box.inFlight, box.sendAt = false, now.Add(pushBatchDelay)
	if err != nil {
		c.effects.Counts.PushesFailed++
		if c.outboxes[box.to.ID] == box {
			delete(c.outboxes, box.to.ID)
		}
		box.fail(now, waiting, err)
		return
	}
	c.effects.Counts.PushesOK++
	ids, _ := splitDigests(m.(*pushResponse).StoredIDs)
	for _, id := range ids {
		box.idsStoredByPeer[id] = true
	}
	if len(waiting) > 0 {
		held := box.idsStoredByPeer
		box.idsStoredByPeer = map[perigee.Digest]bool{}
		for _, answer := range waiting {
			answer(now, pushResult{node: box.to.ID, storedIDs: held})
		}
	}
}

// fail reports err to all callbacks that are waiting for an unreachable peer.
func (box *outbox) fail(now time.Time, waiting []func(time.Time, pushResult), err error) {
	waiting = append(waiting, box.resultCallbacks...)
	box.resultCallbacks = nil
	for _, answer := range waiting {
		answer(now, pushResult{node: box.to.ID, err: err})
	}
}

func (c *Core) failOutboxes(now time.Time) {
	boxes := c.outboxes
	c.outboxes = map[perigee.NodeID]*outbox{}
	for _, id := range slices.Sorted(maps.Keys(boxes)) {
		boxes[id].fail(now, nil, errors.New("gossip is not running"))
	}
}

// nextRequest dequeues one message. It returns the waiting callbacks with the message that contains the last queued
// record.
func (box *outbox) nextRequest() (ask *pushRequest, waiting []func(time.Time, pushResult)) {
	if len(box.recordIDsInOrder) == 0 && len(box.statuses) == 0 && len(box.resultCallbacks) == 0 {
		return nil, nil
	}
	ask = &pushRequest{Version: wireVersion, Reach: box.forwardScope}
	size := 0
	for len(box.recordIDsInOrder) > 0 && len(ask.Records) < maxItemsPerMessage {
		raw := box.records[box.recordIDsInOrder[0]]
		size += len(raw)
		if size > maxBatchBytes && len(ask.Records) > 0 {
			break
		}
		ask.Records = append(ask.Records, raw)
		delete(box.records, box.recordIDsInOrder[0])
		box.recordIDsInOrder = box.recordIDsInOrder[1:]
	}
	for _, id := range slices.Sorted(maps.Keys(box.statuses)) {
		size += len(box.statuses[id])
		if size > maxBatchBytes || len(ask.Statuses) >= maxItemsPerMessage {
			break
		}
		ask.Statuses = append(ask.Statuses, box.statuses[id])
		delete(box.statuses, id)
	}
	if len(box.recordIDsInOrder) == 0 {
		waiting, box.resultCallbacks = box.resultCallbacks, nil
	}
	return ask, waiting
}

// handlePush stores and forwards the new data in a peer's push. A push over the rate limit gets an empty
// acknowledgment, so the peer knows that nothing was stored.
func (c *Core) handlePush(now time.Time, e Asked, ask *pushRequest) {
	if !c.peerRateLimiter(e.From).AllowN(now, len(ask.Records)+len(ask.Statuses)) {
		c.reply(e.Number, &pushResponse{}, nil)
		return
	}
	c.forwardUpdates(now, nil, c.receiveStatuses(now, ask.Statuses), recordSource{fromNode: e.From, forwardScope: ask.Reach})
	if e.From != "" && !c.sharesRecordsWith(e.From) { // Learn names no peer
		c.reply(e.Number, &pushResponse{}, nil)
		return
	}

	c.receiveRecords(now, ask.Records, recordSource{
		fromNode:          e.From,
		fromUntrustedPeer: c.state.auth.nodeKeys[e.From] == nil,
		forwardScope:      ask.Reach,
	}, func(_ time.Time, err error) {
		c.reply(e.Number, &pushResponse{StoredIDs: concatDigests(c.acknowledgedIDs(ask.Records))}, err)
	})
}

// receiveStatuses verifies status updates, then stores and returns the new ones.
func (c *Core) receiveStatuses(now time.Time, raws [][]byte) map[perigee.NodeID][]byte {
	fresh := map[perigee.NodeID][]byte{}
	for _, raw := range raws {
		id, kept, err := c.statuses.receive(raw, now, &c.effects.Outrun)
		switch {
		case err != nil:
			c.effects.Counts.RowsRefused++
			c.effects.Refused = append(c.effects.Refused, err)
		case kept:
			c.effects.Counts.RowsNew++
			c.effects.Observed = true
			fresh[id] = raw
		}
	}
	return fresh
}

// peerRateLimiter returns the peer's rate limiter. The map stays small because peers are authenticated nodes.
func (c *Core) peerRateLimiter(peer perigee.NodeID) *rate.Limiter {
	l := c.rateLimiters[peer]
	if l == nil {
		if len(c.rateLimiters) >= maxNodes {
			clear(c.rateLimiters)
		}
		l = rate.NewLimiter(signatureChecksPerSecond, signatureCheckBurst)
		c.rateLimiters[peer] = l
	}
	return l
}
