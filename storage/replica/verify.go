package replica

import (
	"slices"
	"sync/atomic"
	"time"
)

// verifyTimeout is how long a sole voter waits for a learner whose node is reachable.
const verifyTimeout = 5 * time.Second

// verification keeps a sole voter that has just started from serving until a learner has shown that its files are not an
// old copy. Without a reachable learner it serves all the same, and waits again once the network is back.
type verification struct {
	pending  atomic.Bool  // no learner has answered since the start
	starting atomic.Bool  // it is not known yet whether a learner is reachable
	upSince  atomic.Int64 // since when Config.Up has reported a learner's node, in Unix nanoseconds; 0 if it does not
}

// isUnverified reports whether requests must wait for a learner.
func (g *Group) isUnverified() bool {
	v := &g.verification
	if !v.pending.Load() {
		return false
	}
	up := g.host.cfg.Up
	if up == nil || !slices.ContainsFunc(g.status.Load().Members, func(m Member) bool { return !m.Voter && up(m.Node) }) {
		v.upSince.Store(0)
		return v.starting.Load()
	}
	if v.upSince.CompareAndSwap(0, time.Now().UnixNano()) {
		g.enqueue(g.wake)
	}
	return v.starting.Load() || time.Since(time.Unix(0, v.upSince.Load())) < verifyTimeout
}

func (g *Group) tickVerification() {
	v, learners := &g.verification, g.state.Config.Learners
	if !v.pending.Load() {
		return
	}
	if time.Duration(g.ticks)*tickInterval > verifyTimeout || !slices.ContainsFunc(learners, g.responsive) {
		v.starting.Store(false)
	}
	if !slices.ContainsFunc(learners, func(id uint64) bool { return !g.lost[id] }) {
		v.pending.Store(false)
	}
	g.isUnverified() // starts the timeout even if no request arrives
}
