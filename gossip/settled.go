package gossip

import (
	"maps"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
)

// settleDelay is the time after an upgrade in which automatic steps keep the way back to the previous release open.
const settleDelay = 7 * 24 * time.Hour

// Settled reports whether an automatic step may write data that releases without f misread. It is true if all members,
// including absent ones, have supported f for seven days, or if the cluster has never had a member without f. It is false
// when in doubt, such as for a moment after each start. The result can change while the View does not.
func (g *Gossip) Settled(f feature.Feature) bool {
	return g.settledAt(f, g.levelTime())
}

// levelTime returns the present time, after the level history has accounted for any jump of the clock.
func (g *Gossip) levelTime() time.Time {
	now, h := time.Now(), &g.core.levels
	h.followClock(now, now.Sub(h.startedAt), g.isOnlyMember())
	return now
}

func (g *Gossip) settledAt(f feature.Feature, now time.Time) bool {
	// The response that confirms the clock also tells this node which releases ran while it was away.
	if !g.clusterTime.Trusted() {
		return false
	}

	v := g.View()
	if len(feature.Lacking(v, f)) > 0 {
		return false
	}
	for id := range g.roster() {
		if v.Observed.Nodes[id] == nil && !g.knownPeers.get(id).addr.IsValid() {
			return false // this node has never seen the member's level
		}
	}
	return !g.core.levels.lackedSince(f, now.Add(-settleDelay))
}

// levelHistory tracks when the cluster last had members with a lower feature level than this node's. Peers pass the
// times on in each sync, so that a node which was away or has just joined waits as long as the others.
type levelHistory struct {
	startedAt time.Time

	mu     sync.Mutex // guards the fields below
	state  savedLevels
	dirty  bool
	uptime time.Duration // how long this process had run at state.Clock
}

// savedLevels is stored in peers.json, which every release rewrites when it starts. So the file also shows whether
// this node has run an earlier release since. Releases before 0.8 omit these fields, and count as level 0.
type savedLevels struct {
	Own      uint32                    `json:"own"`                 // the level of the release that wrote the file
	Older    map[perigee.NodeID]uint32 `json:"older,omitempty"`     // members whose last known level is lower
	LastUsed map[uint32]int64          `json:"last_used,omitempty"` // by lower level, in Unix seconds
	Clock    int64                     `json:"clock,omitempty"`     // the last reading of the wall clock, in Unix seconds
}

// restore continues from the saved state. members includes this node.
func (h *levelHistory) restore(own uint32, saved savedLevels, members []perigee.NodeID) {
	h.startedAt = time.Now()
	h.state = savedLevels{Own: own, Older: map[perigee.NodeID]uint32{}, LastUsed: map[uint32]int64{}, Clock: saved.Clock}
	if saved.Own < own {
		for _, id := range members {
			h.state.Older[id] = saved.Own
		}
	}
	maps.Copy(h.state.Older, saved.Older)
	h.merge(saved.LastUsed)
}

// followClock makes the only member of a cluster count just the time for which it has run. No peer checks its wall clock, so
// it cannot tell a week of downtime from a clock that was set. The saved times therefore move with each jump.
func (h *levelHistory) followClock(now time.Time, uptime time.Duration, onlyMember bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	jump := now.Sub(time.Unix(h.state.Clock, 0)) - (uptime - h.uptime)
	hasJumped := h.state.Clock != 0 && jump.Abs() > clustertime.Tolerance
	if onlyMember && hasJumped {
		for level := range h.state.LastUsed {
			h.state.LastUsed[level] += int64(jump / time.Second)
		}
	}
	h.state.Clock, h.uptime = now.Unix(), uptime
}

// update records the levels in a View, and reports whether the state has changed since the last call.
func (h *levelHistory) update(v *perigee.View, now time.Time, clockTrusted bool) (changed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.state.clone()

	// A wrong clock could shorten the delay, so an upgraded member stays listed until the clock is trusted.
	if clockTrusted {
		h.correctFutureTimes(now)
		h.state.stamp(now)
		maps.DeleteFunc(h.state.Older, func(id perigee.NodeID, _ uint32) bool {
			return v.Observed.Nodes[id] != nil || v.Desired.Revoked[id]
		})
	}
	for id, p := range v.Observed.Nodes {
		_, listed := h.state.Older[id]
		if !listed && p.Manifests < h.state.Own && !v.Desired.Revoked[id] {
			h.state.Older[id] = p.Manifests
		}
	}

	changed = h.dirty || !maps.Equal(before.Older, h.state.Older) || !maps.Equal(before.LastUsed, h.state.LastUsed)
	h.dirty = false
	return changed
}

// correctFutureTimes keeps a clock that was years ahead from extending the delay by years. It waits until this process has
// run for the whole delay, because all nodes may boot with clocks that are equally far behind. The caller must hold h.mu.
func (h *levelHistory) correctFutureTimes(now time.Time) {
	if now.Sub(h.startedAt) < settleDelay {
		return
	}
	for level, at := range h.state.LastUsed {
		if at > now.Add(settleDelay).Unix() {
			h.state.LastUsed[level] = now.Unix()
		}
	}
}

// lastUsed returns the times to send to a peer.
func (h *levelHistory) lastUsed(now time.Time) map[uint32]int64 {
	s := h.saved()
	s.stamp(now)
	return s.LastUsed
}

// merge keeps the later time for each level.
func (h *levelHistory) merge(lastUsed map[uint32]int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for level, at := range lastUsed {
		if level < h.state.Own && at > h.state.LastUsed[level] {
			h.state.LastUsed[level], h.dirty = at, true
		}
	}
}

// lackedSince reports whether a member has lacked f at any time since the given one.
func (h *levelHistory) lackedSince(f feature.Feature, since time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, level := range h.state.Older {
		if !f.InLevel(level) {
			return true
		}
	}
	for level, at := range h.state.LastUsed {
		if !f.InLevel(level) && at > since.Unix() {
			return true
		}
	}
	return false
}

func (h *levelHistory) saved() savedLevels {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state.clone()
}

func (s savedLevels) clone() savedLevels {
	return savedLevels{Own: s.Own, Older: maps.Clone(s.Older), LastUsed: maps.Clone(s.LastUsed), Clock: s.Clock}
}

// stamp records that the levels of the older members are in use. It rounds up to the hour, so that the file rarely changes.
func (s savedLevels) stamp(now time.Time) {
	endOfHour := now.Truncate(time.Hour).Add(time.Hour).Unix()
	for _, level := range s.Older {
		s.LastUsed[level] = max(s.LastUsed[level], endOfHour)
	}
}
