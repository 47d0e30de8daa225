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
	pushDelay   = 5 * time.Millisecond // batches writes that occur close together
	pushTimeout = 5 * time.Second      // per message, including connection setup
	fanoutNear  = 4                    // number of same-region peers to push to; see fanout
	fanoutAll   = 5                    // with at most this many peers, push to all of them
	farChance   = 0.25                 // probability of also pushing to another region
	maxOutbox   = 4096                 // maximum records queued per peer
	maxSpread   = 64                   // largest batch of fetched records that is forwarded

	// Per-peer rate limit on signature verification. It is high enough for a new node that is catching up. Anything
	// over the limit arrives later through anti-entropy.
	verifyRate  = 2000 // records and status updates per second
	verifyBurst = 8192
)

// fanout chooses the recipients of a push, and reports whether they are all peers. In a larger cluster it picks four
// peers in the region. The first is this node's successor by name, so every node is reached even if random selection
// misses it. For ReachAll, peers in other regions fill unused slots, and one more is added with probability farChance.
func fanout(self perigee.NodeID, peers []Peer, region perigee.Region, reach Reach, chance *rand.Rand) (chosen []Peer, all bool) {
	if len(peers) <= fanoutAll {
		return peers, true
	}
	mixed := slices.Clone(peers)
	slices.SortFunc(mixed, func(a, b Peer) int { return cmp.Compare(a.ID, b.ID) })
	next := successor(self, mixed, region)
	chance.Shuffle(len(mixed), func(i, j int) { mixed[i], mixed[j] = mixed[j], mixed[i] })
	slices.SortStableFunc(mixed, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(btoi(a.Region != region), btoi(b.Region != region)), cmp.Compare(btoi(a.ID != next), btoi(b.ID != next)))
	})
	far := slices.IndexFunc(mixed, func(p Peer) bool { return p.Region != region })
	if reach == ReachNear {
		if far < 0 {
			far = len(mixed)
		}
		return mixed[:min(far, fanoutNear)], false
	}
	chosen = mixed[:fanoutNear]
	if far >= 0 && chance.Float64() < farChance {
		if far = max(far, fanoutNear); far < len(mixed) {
			chosen = mixed[:fanoutNear:fanoutNear]
			chosen = append(chosen, mixed[far])
		}
	}
	return chosen, false
}

// successor returns the next peer by name in the region, wrapping around at the end.
func successor(self perigee.NodeID, sorted []Peer, region perigee.Region) (next perigee.NodeID) {
	for _, p := range sorted {
		if p.Region == region && (next == "" || next < self && p.ID > self) {
			next = p.ID
		}
	}
	return next
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// coverAllRegions adds one peer from each region that has none in chosen, so that a new update reaches all regions
// immediately.
func coverAllRegions(chosen, peers []Peer, region perigee.Region, chance *rand.Rand) []Peer {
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

// pushOrder returns the peers to push to immediately and the fallbacks to try next. Larger clusters leave suspects out
// of the first group. begins means that the update originates on this node.
func (c *Core) pushOrder(reach Reach, begins bool) (first, rest []Peer, all bool) {
	peers := slices.DeleteFunc(slices.Clone(c.peers), func(p Peer) bool { return p.ID == "" })
	sure := slices.DeleteFunc(slices.Clone(peers), func(p Peer) bool { return p.Suspect })
	if len(peers) <= fanoutAll || len(sure) <= fanoutAll {
		sure = peers
	}
	first, all = fanout(c.self, sure, c.region, reach, c.rng)
	if begins && reach == ReachAll && !all {
		first = coverAllRegions(first, sure, c.region, c.rng)
	}
	for _, p := range peers {
		if len(first)+len(rest) < replicateMost && !slices.Contains(first, p) {
			rest = append(rest, p)
		}
	}
	return first, rest, all
}

// spread forwards new records and status updates to peers.
func (c *Core) spread(now time.Time, entries []*entry, rows map[perigee.NodeID][]byte, src source) {
	if src.reach == ReachOne || len(entries)+len(rows) == 0 {
		return
	}
	first, _, all := c.pushOrder(src.reach, src.from == "")
	for _, to := range first {
		if to.ID != src.from {
			c.push(now, to, entries, rows, forwardReach(src.reach, all), nil)
		}
	}
}

// forwardReach returns the scope in which recipients should forward a push. They need not forward it if it went to all
// peers.
func forwardReach(reach Reach, all bool) Reach {
	if all {
		return ReachOne
	}
	return reach
}

// pushOwnStatus sends this node's status. If the caller waits for an Outcome, the fallback peers receive it too.
func (c *Core) pushOwnStatus(now time.Time, e Own) {
	first, rest, all := c.pushOrder(e.Reach, true)
	rows := map[perigee.NodeID][]byte{c.self: e.Row.raw}
	if e.Number == 0 {
		c.spread(now, nil, rows, source{reach: e.Reach})
		return
	}
	left := len(first) + len(rest)
	answered := func(time.Time, pushResult) {
		if left--; left == 0 {
			c.out.Outcomes = append(c.out.Outcomes, Outcome{Number: e.Number})
		}
	}
	if left == 0 {
		left = 1
		answered(now, pushResult{})
		return
	}
	for _, to := range slices.Concat(first, rest) {
		c.push(now, to, nil, rows, forwardReach(e.Reach, all), answered)
	}
}

// pushResult is one peer's response to a push.
type pushResult struct {
	node perigee.NodeID
	held map[perigee.Digest]bool // IDs of the records that the peer has on disk
	err  error
}

// outbox queues updates for one peer and exists only while there are any. One message is in flight at a time, and
// updates that arrive meanwhile go into the next. Overflow is dropped and later repaired by anti-entropy.
type outbox struct {
	to      Peer
	due     time.Time
	busy    bool // a message is in flight
	records map[perigee.Digest][]byte
	order   []perigee.Digest
	rows    map[perigee.NodeID][]byte
	reach   Reach
	waiting []func(time.Time, pushResult)
	held    map[perigee.Digest]bool
}

// push queues records and status updates for one peer. If answer is not nil, it is called exactly once.
func (c *Core) push(now time.Time, to Peer, records []*entry, rows map[perigee.NodeID][]byte, reach Reach, answer func(time.Time, pushResult)) {
	if !c.started {
		if answer != nil {
			answer(now, pushResult{node: to.ID, err: errors.New("gossip is not running")})
		}
		return
	}
	box := c.boxes[to.ID]
	if box == nil {
		box = &outbox{
			to: to, due: now.Add(pushDelay), records: map[perigee.Digest][]byte{}, rows: map[perigee.NodeID][]byte{}, held: map[perigee.Digest]bool{},
		}
		c.boxes[to.ID] = box
	}
	for _, e := range records {
		if box.records[e.id] != nil {
			continue
		}
		if len(box.order) >= maxOutbox && answer == nil {
			c.out.Counts.Dropped++
			break
		}
		box.records[e.id] = e.raw
		box.order = append(box.order, e.id)
	}
	maps.Copy(box.rows, rows)
	box.reach = max(box.reach, reach)
	if answer != nil {
		box.waiting = append(box.waiting, answer)
	}
}

// flushOutboxes sends one message from each outbox that is due and removes empty outboxes.
func (c *Core) flushOutboxes(now time.Time) {
	for _, id := range slices.Sorted(maps.Keys(c.boxes)) {
		box := c.boxes[id]
		if box.busy || now.Before(box.due) {
			continue
		}
		ask, waiting := box.next()
		if ask == nil {
			delete(c.boxes, id)
			continue
		}
		box.busy = true
		c.call(box.to, ask, pushTimeout, func(now time.Time, m Message, err error) { c.handlePushResponse(now, box, waiting, m, err) })
	}
}

func (c *Core) handlePushResponse(now time.Time, box *outbox, waiting []func(time.Time, pushResult), m Message, err error) {
	box.busy, box.due = false, now.Add(pushDelay)
	if err != nil {
		c.out.Counts.PushesFailed++
		if c.boxes[box.to.ID] == box {
			delete(c.boxes, box.to.ID)
		}
		box.fail(now, waiting, err)
		return
	}
	c.out.Counts.PushesOK++
	ids, _ := unpackDigests(m.(*pushResponse).Held)
	for _, id := range ids {
		box.held[id] = true
	}
	if len(waiting) > 0 {
		held := box.held
		box.held = map[perigee.Digest]bool{}
		for _, answer := range waiting {
			answer(now, pushResult{node: box.to.ID, held: held})
		}
	}
}

// fail reports err to all callbacks that are waiting for an unreachable peer.
func (box *outbox) fail(now time.Time, waiting []func(time.Time, pushResult), err error) {
	waiting = append(waiting, box.waiting...)
	box.waiting = nil
	for _, answer := range waiting {
		answer(now, pushResult{node: box.to.ID, err: err})
	}
}

func (c *Core) failOutboxes(now time.Time) {
	boxes := c.boxes
	c.boxes = map[perigee.NodeID]*outbox{}
	for _, id := range slices.Sorted(maps.Keys(boxes)) {
		boxes[id].fail(now, nil, errors.New("gossip is not running"))
	}
}

// next dequeues one message. It returns the waiting callbacks with the message that contains the last queued record.
func (box *outbox) next() (ask *pushRequest, waiting []func(time.Time, pushResult)) {
	if len(box.order) == 0 && len(box.rows) == 0 && len(box.waiting) == 0 {
		return nil, nil
	}
	ask = &pushRequest{Version: wireVersion, Reach: box.reach}
	size := 0
	for len(box.order) > 0 && len(ask.Records) < maxItems {
		raw := box.records[box.order[0]]
		if size += len(raw); size > maxBatch && len(ask.Records) > 0 {
			break
		}
		ask.Records = append(ask.Records, raw)
		delete(box.records, box.order[0])
		box.order = box.order[1:]
	}
	for _, id := range slices.Sorted(maps.Keys(box.rows)) {
		if size += len(box.rows[id]); size > maxBatch || len(ask.Rows) >= maxItems {
			break
		}
		ask.Rows = append(ask.Rows, box.rows[id])
		delete(box.rows, id)
	}
	if len(box.order) == 0 {
		waiting, box.waiting = box.waiting, nil
	}
	return ask, waiting
}

// handlePush stores and forwards the new data in a peer's push. A push over the rate limit gets an empty
// acknowledgment, so the peer knows that nothing was stored.
func (c *Core) handlePush(now time.Time, e Asked, ask *pushRequest) {
	if !c.limiter(e.From).AllowN(now, len(ask.Records)+len(ask.Rows)) {
		c.reply(e.Number, &pushResponse{}, nil)
		return
	}
	c.spread(now, nil, c.receiveStatuses(now, ask.Rows), source{from: e.From, reach: ask.Reach})
	c.receiveRecords(now, ask.Records, source{from: e.From, untrusted: c.state.auth.nodes[e.From] == nil, reach: ask.Reach}, func(_ time.Time, err error) {
		c.reply(e.Number, &pushResponse{Held: packDigests(c.acknowledgedIDs(ask.Records))}, err)
	})
}

// receiveStatuses verifies status updates, then stores and returns the new ones.
func (c *Core) receiveStatuses(now time.Time, raws [][]byte) map[perigee.NodeID][]byte {
	fresh := map[perigee.NodeID][]byte{}
	for _, raw := range raws {
		id, kept, err := c.rows.receive(raw, now, &c.out.Outrun)
		switch {
		case err != nil:
			c.out.Counts.RowsRefused++
			c.out.Refused = append(c.out.Refused, err)
		case kept:
			c.out.Counts.RowsNew++
			c.out.Observed = true
			fresh[id] = raw
		}
	}
	return fresh
}

// limiter returns the peer's rate limiter. The map stays small because peers are authenticated nodes.
func (c *Core) limiter(peer perigee.NodeID) *rate.Limiter {
	l := c.limits[peer]
	if l == nil {
		if len(c.limits) >= maxNodes {
			clear(c.limits)
		}
		l = rate.NewLimiter(verifyRate, verifyBurst)
		c.limits[peer] = l
	}
	return l
}
