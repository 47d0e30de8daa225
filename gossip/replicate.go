package gossip

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	replicationTimeout  = 2 * time.Second // how long Submit waits for a peer to store the records
	maxReplicationPeers = 8               // maximum number of peers to try
	clockSampleTimeout  = 3 * time.Second // how long to wait for a peer's clock after startup; one second is typical
)

// apply queues a submission. Submissions are checked and stored one at a time, so that a second redemption of a token
// is rejected.
func (e Submit) apply(c *Core, now time.Time) {
	c.submitQueue = append(c.submitQueue, e)
	c.processSubmissions(now)
}

func (c *Core) processSubmissions(now time.Time) {
	for c.activeSubmit == nil && len(c.submitQueue) > 0 && !c.awaitingClockSample(now) {
		e := c.submitQueue[0]
		c.submitQueue = c.submitQueue[1:]
		entries, err := c.validateSubmission(now, e.Records)
		if err != nil {
			c.effects.Outcomes = append(c.effects.Outcomes, Outcome{Number: e.Number, Err: err})
			continue
		}
		c.activeSubmit = &e
		c.storeEntries(now, entries, recordSource{submittedLocally: true}, func(now time.Time, err error) {
			c.activeSubmit = nil
			if err == nil {
				err = c.checkStoredRecordsTookEffect(entries)
			}
			if err != nil {
				c.effects.Outcomes = append(c.effects.Outcomes, Outcome{Number: e.Number, Err: err})
			} else {
				c.replicate(now, e.Number, entries)
			}
			c.processSubmissions(now)
		})
	}
}

// awaitingClockSample reports whether submissions must wait for a peer's clock, because this node's clock may be wrong
// after startup. If no peer responds within clockSampleTimeout, the node trusts its own clock.
func (c *Core) awaitingClockSample(now time.Time) bool {
	lacksSample := c.started && len(c.peers) > 0 && len(c.clock.peerOffsets) == 0
	return lacksSample && now.Before(c.startedAt.Add(clockSampleTimeout))
}

// pendingReplication is a submission that is waiting for a peer to store it.
type pendingReplication struct {
	*Core
	requestID     uint64
	deadline      time.Time
	entries       []*recordEntry
	fallbackPeers []Peer // fallback peers not tried yet
	forwardScope  Reach
	inFlight      int
}

// replicate pushes records to peers until one has stored them all. The Outcome names that peer, or no peer if none
// confirmed in time.
func (c *Core) replicate(now time.Time, number uint64, entries []*recordEntry) {
	first, rest, all := c.selectPushPeers(ReachAll, true)
	r := &pendingReplication{c, number, now.Add(replicationTimeout), entries, rest, forwardingScope(ReachAll, all), len(first)}
	c.pendingReplications = append(c.pendingReplications, r)
	for _, to := range first {
		c.enqueuePush(now, to, entries, nil, r.forwardScope, r.handleResult)
	}
	if len(first) == 0 {
		r.finish("")
	}
}

func (r *pendingReplication) handleResult(now time.Time, a pushResult) {
	r.inFlight--
	switch {
	case a.err == nil && allAcknowledged(a.storedIDs, r.entries):
		r.finish(a.node)
	case len(r.fallbackPeers) > 0 && slices.Contains(r.pendingReplications, r): // try the next fallback peer
		to := r.fallbackPeers[0]
		r.fallbackPeers = r.fallbackPeers[1:]
		r.inFlight++
		r.enqueuePush(now, to, r.entries, nil, r.forwardScope, r.handleResult)
	case r.inFlight == 0:
		r.finish("")
	}
}

// finish reports the outcome, unless it was already reported.
func (r *pendingReplication) finish(node perigee.NodeID) {
	if i := slices.Index(r.pendingReplications, r); i >= 0 {
		r.pendingReplications = slices.Delete(r.pendingReplications, i, i+1)
		r.effects.Outcomes = append(r.effects.Outcomes, Outcome{Number: r.requestID, Node: node})
	}
}

// expireReplications finishes the replications whose deadline has passed.
func (c *Core) expireReplications(now time.Time) {
	for _, r := range slices.Clone(c.pendingReplications) {
		if !now.Before(r.deadline) {
			r.finish("")
		}
	}
}

func allAcknowledged(held map[perigee.Digest]bool, entries []*recordEntry) bool {
	for _, e := range entries {
		if !held[e.id] {
			return false
		}
	}
	return true
}
