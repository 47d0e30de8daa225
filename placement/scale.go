package placement

import (
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// coordinatorHandoverPeriod is how long a former coordinator keeps advertising its replicas, so that its successor can
// adopt them.
const coordinatorHandoverPeriod = 30 * time.Second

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
	restored  map[string]map[perigee.Region]PastDemand // see Restore

	routableNodes          []perigee.NodeID // the routable nodes when coordinatedFunctions was computed
	desired                *perigee.Desired // the desired state when coordinatedFunctions was computed
	coordinatedFunctions   map[string]bool
	functionsScaledByPeers map[string]bool // functions for which another node, dead or alive, advertises replicas
}

// scalingState is the autoscaling state of one function.
type scalingState struct {
	onDemandReplicas   []onDemandReplica
	replicaMoveTokens  float64 // token bucket that limits moves
	lastRefill         time.Time
	lostCoordinationAt time.Time // when another node became coordinator; zero while this node is

	past       map[perigee.Region]PastDemand
	recordedAt time.Time // when past was updated
	reviewedAt time.Time // when the replicas were compared with past
	activeAt   time.Time // the last traffic, or when this node took over

	reachedSteadyState bool     // the last round left nothing to do
	lastPlanner        *Planner // planner used in the last round
	traffic            *Calls   // traffic used in the last round
}

// onDemandReplica is a replica that was added in response to traffic.
type onDemandReplica struct {
	perigee.Optional
	addedAt      time.Time
	lowGainSince time.Time // since when the replica has saved too little latency to be kept; zero while it saves enough
}

// NewScaler returns the Scaler of a node.
func NewScaler(self perigee.NodeID) *Scaler {
	return &Scaler{self: self, functions: map[string]*scalingState{}}
}

// Step runs one scaling round and returns the on-demand replicas to advertise in the node's status. fleet must hold the
// plans for v. Call it about once a second.
func (s *Scaler) Step(v *perigee.View, fleet *Fleet, now time.Time) map[string][]perigee.Optional {
	pl := fleet.planner
	s.updateCoordinatedFunctions(v, pl)
	calls := CallsOf(v, func(name string) bool { return s.coordinatedFunctions[name] }) // traffic; omits idle functions
	at := &draftBuffers{policies: map[string]*compiledPolicy{}}

	// Only one replica is placed for past demand in each step, so that nodes report their memory before it is overbooked.
	placed := false
	for name := range s.coordinatedFunctions {
		f := s.functions[name]
		hasState := f != nil || s.restored[name] != nil
		if !hasState && calls[name] == nil && !s.functionsScaledByPeers[name] {
			continue
		}

		if f == nil {
			f = &scalingState{replicaMoveTokens: replicaMoveBurst, lastRefill: now, recordedAt: now, activeAt: now}
			f.adoptReplicas(pl.onDemandReplicas[name], now)
			f.assumeDemand(v, now) // keeps the adopted replicas, whose history the previous coordinator had
			maps.Copy(f.past, s.restored[name])
			s.functions[name] = f
		}
		f.lostCoordinationAt = time.Time{}

		c, reviewInterval := &Calls{}, idleReviewInterval
		if calls[name] != nil {
			c, reviewInterval, f.activeAt = calls[name], busyReviewInterval, now
		}
		if now.Sub(f.activeAt) < idleReviewInterval {
			c.profile = fleet.roundTripProfileOf(name)
		} else { // asking for the profile of an idle function would keep the nodes exchanging it
			c.profile = f.traffic.profile
		}
		f.recordDemand(c.Rates, now)

		review := !placed && now.Sub(f.reviewedAt) >= reviewInterval
		d := scalingRound{
			scalingState: f,
			planner:      pl,
			fn:           v.Desired.Functions[name],
			view:         v,
			rtts:         s.rtts,
			buffers:      at,
			now:          now,
		}
		if review || f.needsRound(pl, c, v) {
			f.lastPlanner, f.traffic = pl, c
			c.divideByRoute(d.fn, v)
			d.adjustReplicas()

			// A round that has used up its allowance may have left work.
			if review && d.hasMoveAllowance() {
				placed = d.placeForPastDemand()
				if !placed { // after a placement, the review stays due, so that a later step can place the next replica
					f.reviewedAt = now
				}
			}
			f.reachedSteadyState = d.replicaChanges == 0 && d.hasMoveAllowance() && !f.hasUnsettledReplica(now)
		}
	}
	s.restored = nil

	return s.replicasToAdvertise(v, calls, now)
}

// replicasToAdvertise returns the on-demand replicas by function, and drops the state that is no longer needed.
func (s *Scaler) replicasToAdvertise(v *perigee.View, calls map[string]*Calls, now time.Time) map[string][]perigee.Optional {
	out := map[string][]perigee.Optional{}
	for name, f := range s.functions {
		switch {
		case v.Desired.Functions[name] == nil:
			delete(s.functions, name)
			continue
		case s.coordinatedFunctions[name]:
			if len(f.onDemandReplicas)+len(f.past) == 0 && calls[name] == nil && !s.functionsScaledByPeers[name] {
				delete(s.functions, name)
				continue
			}
		case f.lostCoordinationAt.IsZero():
			f.lostCoordinationAt = now
		case now.Sub(f.lostCoordinationAt) > coordinatorHandoverPeriod:
			delete(s.functions, name)
			continue
		}

		// An empty list is needed to override the replicas that a dead coordinator still advertises.
		if list := f.replicaList(); len(list) > 0 || s.functionsScaledByPeers[name] {
			out[name] = list
		}
	}
	return out
}

// needsRound reports whether the last round left work to do, or its inputs have changed.
func (f *scalingState) needsRound(pl *Planner, c *Calls, v *perigee.View) bool {
	if !f.reachedSteadyState {
		return true
	}
	clusterChanged := f.lastPlanner != pl && f.needsReplanning(c, v)
	return clusterChanged || !f.traffic.equal(c)
}

// hasUnsettledReplica reports whether time alone may allow a replica to be dropped or moved.
func (f *scalingState) hasUnsettledReplica(now time.Time) bool {
	return slices.ContainsFunc(f.onDemandReplicas, func(r onDemandReplica) bool {
		return !r.lowGainSince.IsZero() || now.Sub(r.addedAt) < minReplicaAge
	})
}

// updateCoordinatedFunctions recomputes which functions this node coordinates.
func (s *Scaler) updateCoordinatedFunctions(v *perigee.View, pl *Planner) {
	if s.rtts == nil || !s.rtts.catalogue.Equal(pl.regionCatalogue) {
		s.rtts = newRTTCache(pl.regionCatalogue)
	}
	var members []perigee.NodeID
	s.functionsScaledByPeers = map[string]bool{}
	for i := range pl.allNodes {
		m := &pl.allNodes[i]
		if m.routable && !m.revoked {
			members = append(members, m.ID)
		}
		if m.ID != s.self {
			for name := range m.Optional {
				s.functionsScaledByPeers[name] = true
			}
		}
	}
	if s.desired == v.Desired && slices.Equal(members, s.routableNodes) {
		return
	}
	s.desired, s.routableNodes, s.coordinatedFunctions = v.Desired, members, map[string]bool{}
	for name, fn := range v.Desired.Functions {
		if manifest.HasOneInstance(fn) {
			continue
		}
		if m := pl.scalingCoordinator(hashName(name)); m != nil && m.ID == s.self {
			s.coordinatedFunctions[name] = true
		}
	}
}

// needsReplanning reports whether a change in the cluster cannot wait for the next review. Idle functions keep their state
// for a day, so there may be many of them.
func (f *scalingState) needsReplanning(c *Calls, v *perigee.View) bool {
	return len(c.Rates) > 0 || slices.ContainsFunc(f.onDemandReplicas, func(r onDemandReplica) bool {
		n := v.Observed.Nodes[r.Node]
		return n == nil || !n.Routable()
	})
}

// adoptReplicas takes over the replicas that the previous coordinator chose.
func (f *scalingState) adoptReplicas(list []perigee.Optional, now time.Time) {
	for _, o := range list {
		f.onDemandReplicas = append(f.onDemandReplicas, onDemandReplica{Optional: o, addedAt: now})
	}
}

func (f *scalingState) replicaList() []perigee.Optional {
	out := make([]perigee.Optional, len(f.onDemandReplicas))
	for i := range f.onDemandReplicas {
		out[i] = f.onDemandReplicas[i].Optional
	}
	return out
}
