package placement

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// handoverPeriod is how long a former coordinator keeps advertising its replicas, so that its successor can adopt them.
const handoverPeriod = 30 * time.Second

// Scaler chooses the on-demand replicas of the functions that one node coordinates. It uses greedy facility location:
// it keeps adding a replica in the region where that saves the most latency, until the gain is too small. It remembers
// when it made each change and is not safe for concurrent use.
//
// Each function has a single coordinator, because nodes see slightly different traffic figures and would otherwise
// disagree about the plan. The coordinator publishes its choices in its node status, which avoids signing a record for
// every change.
type Scaler struct {
	self      perigee.NodeID
	functions map[string]*scalingState
	rtts      *rttCache

	members  []perigee.NodeID // routable nodes when s.mine was computed
	desired  *perigee.Desired // desired state when s.mine was computed
	mine     map[string]bool
	existing map[string]bool // functions for which another node, dead or alive, advertises replicas
}

// scalingState is the autoscaling state of one function.
type scalingState struct {
	chosen []onDemandReplica
	tokens float64 // token bucket that limits moves
	filled time.Time
	lost   time.Time // when another node became coordinator; zero while this node is

	stable      bool     // the last round left nothing to do
	lastPlanner *Planner // planner used in the last round
	calls       *Calls   // traffic used in the last round
}

// onDemandReplica is a replica that was added in response to traffic.
type onDemandReplica struct {
	perigee.Optional
	since time.Time
	low   time.Time // when its gain fell below the threshold; zero while above
}

// NewScaler returns the Scaler of a node.
func NewScaler(self perigee.NodeID) *Scaler {
	return &Scaler{self: self, functions: map[string]*scalingState{}}
}

// Step runs one scaling round and returns the on-demand replicas to advertise in the node's status. fleet must hold the
// plans for v. Call it about once a second.
func (s *Scaler) Step(v *perigee.View, fleet *Fleet, now time.Time) map[string][]perigee.Optional {
	pl := fleet.planner
	s.update(v, pl)
	calls := CallsOf(v, func(name string) bool { return s.mine[name] })
	at := &scratch{policies: map[string]*compiledPolicy{}}
	for name := range s.mine {
		f := s.functions[name]
		if f == nil && calls[name] == nil && !s.existing[name] {
			continue
		}
		if f == nil {
			f = &scalingState{tokens: moveBurst, filled: now}
			f.adopt(pl.optional[name], now)
			s.functions[name] = f
		}
		f.lost = time.Time{}
		c := calls[name]
		if c == nil {
			c = &Calls{}
		}
		d := scalingRound{scalingState: f, planner: pl, fn: v.Desired.Functions[name], view: v, rtts: s.rtts, at: at, now: now}
		if !f.stable || f.lastPlanner != pl || !f.calls.equal(c) {
			f.lastPlanner, f.calls = pl, c
			d.decide()
			f.stable = d.moves == 0 && d.mayMove() && !slices.ContainsFunc(f.chosen, func(c onDemandReplica) bool { return !c.low.IsZero() || now.Sub(c.since) < minReplicaAge })
		}
	}
	out := map[string][]perigee.Optional{}
	for name, f := range s.functions {
		switch {
		case v.Desired.Functions[name] == nil:
			delete(s.functions, name)
			continue
		case s.mine[name]:
			if len(f.chosen) == 0 && calls[name] == nil && !s.existing[name] {
				delete(s.functions, name)
				continue
			}
		case f.lost.IsZero():
			f.lost = now
		case now.Sub(f.lost) > handoverPeriod:
			delete(s.functions, name)
			continue
		}
		if list := f.list(); len(list) > 0 || s.existing[name] {
			out[name] = list
		}
	}
	return out
}

// update recomputes which functions this node coordinates.
func (s *Scaler) update(v *perigee.View, pl *Planner) {
	if s.rtts == nil || !s.rtts.catalogue.Equal(pl.catalogue) {
		s.rtts = newRTTCache(pl.catalogue)
	}
	var members []perigee.NodeID
	s.existing = map[string]bool{}
	for i := range pl.members {
		m := &pl.members[i]
		if m.routable && !m.revoked {
			members = append(members, m.ID)
		}
		if m.ID != s.self {
			for name := range m.Optional {
				s.existing[name] = true
			}
		}
	}
	if s.desired == v.Desired && slices.Equal(members, s.members) {
		return
	}
	s.desired, s.members, s.mine = v.Desired, members, map[string]bool{}
	for name := range v.Desired.Functions {
		if m := pl.coordinator(hashName(name)); m != nil && m.ID == s.self {
			s.mine[name] = true
		}
	}
}

// adopt takes over the replicas that the previous coordinator chose.
func (f *scalingState) adopt(list []perigee.Optional, now time.Time) {
	for _, o := range list {
		f.chosen = append(f.chosen, onDemandReplica{Optional: o, since: now})
	}
}

func (f *scalingState) list() []perigee.Optional {
	out := make([]perigee.Optional, len(f.chosen))
	for i := range f.chosen {
		out[i] = f.chosen[i].Optional
	}
	return out
}
