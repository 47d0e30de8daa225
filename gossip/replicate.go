package gossip

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	replicateTime = 2 * time.Second // how long Submit waits for a peer to store the records
	replicateMost = 8               // maximum number of peers to try
	clockWait     = 3 * time.Second // how long to wait for a peer's clock after startup; one second is typical
)

// apply queues a submission. Submissions are checked and stored one at a time, so that a second redemption of a token
// is rejected.
func (e Submit) apply(c *Core, now time.Time) {
	c.submits = append(c.submits, e)
	c.nextSubmit(now)
}

func (c *Core) nextSubmit(now time.Time) {
	for c.submitted == nil && len(c.submits) > 0 && !c.awaitingClockSample(now) {
		e := c.submits[0]
		c.submits = c.submits[1:]
		entries, err := c.check(now, e.Records)
		if err != nil {
			c.out.Outcomes = append(c.out.Outcomes, Outcome{Number: e.Number, Err: err})
			continue
		}
		c.submitted = &e
		c.store(now, entries, source{submitted: true}, func(now time.Time, err error) {
			c.submitted = nil
			if err == nil {
				err = c.confirmEffective(entries)
			}
			if err != nil {
				c.out.Outcomes = append(c.out.Outcomes, Outcome{Number: e.Number, Err: err})
			} else {
				c.replicate(now, e.Number, entries)
			}
			c.nextSubmit(now)
		})
	}
}

// awaitingClockSample reports whether submissions must wait for a peer's clock, because this node's clock may be wrong
// after startup. If no peer responds within clockWait, the node trusts its own clock.
func (c *Core) awaitingClockSample(now time.Time) bool {
	return c.started && len(c.peers) > 0 && len(c.clock.offsets) == 0 && now.Before(c.startedAt.Add(clockWait))
}

// replication is a submission that is waiting for a peer to store it.
type replication struct {
	*Core
	number   uint64
	deadline time.Time
	entries  []*entry
	rest     []Peer // fallback peers not tried yet
	further  Reach
	asked    int
}

// replicate pushes records to peers until one has stored them all. The Outcome names that peer, or no peer if none
// confirmed in time.
func (c *Core) replicate(now time.Time, number uint64, entries []*entry) {
	first, rest, all := c.pushOrder(ReachAll, true)
	r := &replication{c, number, now.Add(replicateTime), entries, rest, forwardReach(ReachAll, all), len(first)}
	c.deadlines = append(c.deadlines, r)
	for _, to := range first {
		c.push(now, to, entries, nil, r.further, r.handleResult)
	}
	if len(first) == 0 {
		r.finish("")
	}
}

func (r *replication) handleResult(now time.Time, a pushResult) {
	r.asked--
	switch {
	case a.err == nil && holdsAll(a.held, r.entries):
		r.finish(a.node)
	case len(r.rest) > 0 && slices.Contains(r.deadlines, r): // try the next fallback peer
		to := r.rest[0]
		r.rest = r.rest[1:]
		r.asked++
		r.push(now, to, r.entries, nil, r.further, r.handleResult)
	case r.asked == 0:
		r.finish("")
	}
}

// finish reports the outcome, unless it was already reported.
func (r *replication) finish(node perigee.NodeID) {
	if i := slices.Index(r.deadlines, r); i >= 0 {
		r.deadlines = slices.Delete(r.deadlines, i, i+1)
		r.out.Outcomes = append(r.out.Outcomes, Outcome{Number: r.number, Node: node})
	}
}

// expireReplications finishes the replications whose deadline has passed.
func (c *Core) expireReplications(now time.Time) {
	for _, r := range slices.Clone(c.deadlines) {
		if !now.Before(r.deadline) {
			r.finish("")
		}
	}
}

func holdsAll(held map[perigee.Digest]bool, entries []*entry) bool {
	for _, e := range entries {
		if !held[e.id] {
			return false
		}
	}
	return true
}
