package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// Offer is the latency that an additional replica in a region would save.
type Offer struct {
	Region perigee.Region `json:"region"`
	Node   perigee.NodeID `json:"node"` // the node that would be selected
	Gain   uint32         `json:"gain"` // total latency saved, in milliseconds per second of traffic
}

// EnterGain is the minimum gain for adding an on-demand replica, in milliseconds per second of traffic.
const EnterGain = uint32(1000 * minLatencyGainToAddReplica)

// Foresee returns the steady-state plan that autoscaling would reach if the function's traffic stayed constant.
func Foresee(v *perigee.View, fn *perigee.Function) Plan {
	pl := NewPlanner(v)
	d := pl.scaleToSteadyState(v, fn, CallsOf(v, func(name string) bool { return name == fn.Name })[fn.Name], newRTTCache(pl.regionCatalogue), &draftBuffers{})
	dr := pl.draftPlanWithOnDemand(fn, &draftBuffers{}, d.replicaList())
	p := dr.toPlan()
	p.Verdicts = dr.verdicts()
	return p
}

// Demand returns a function's traffic and the possible additional replicas, highest gain first. Both are nil if there
// is no traffic.
func (f *Fleet) Demand(v *perigee.View, fn *perigee.Function) (*Calls, []Offer) {
	calls := CallsOf(v, func(name string) bool { return name == fn.Name })[fn.Name]
	if calls == nil {
		return nil, nil
	}
	calls.profile = f.roundTripProfileOf(fn.Name)
	d := f.planner.newScalingSimulation(v, fn, calls, newRTTCache(f.planner.regionCatalogue), &draftBuffers{})
	d.recomputePlan()
	return calls, d.latencyGainsByRegion()
}

// newScalingSimulation returns a scaling round without delays that starts from the currently advertised replicas.
func (pl *Planner) newScalingSimulation(v *perigee.View, fn *perigee.Function, calls *Calls, w *rttCache, at *draftBuffers) *scalingRound {
	if calls == nil || manifest.HasOneInstance(fn) { // no demand gives it another replica
		calls = &Calls{}
	}
	calls.divideByRoute(fn, v)
	d := &scalingRound{
		scalingState: &scalingState{traffic: calls},
		planner:      pl,
		fn:           fn,
		view:         v,
		rtts:         w,
		buffers:      at,
		now:          time.Time{},
		skipDelays:   true,
	}
	if !manifest.HasOneInstance(fn) {
		d.adoptReplicas(pl.onDemandReplicas[fn.Name], d.now)
	}
	d.assumeDemand(v, d.now)
	return d
}

// scaleToSteadyState runs scaling rounds until nothing changes. It terminates because each move lowers the
// combined cost of latency and replicas.
func (pl *Planner) scaleToSteadyState(v *perigee.View, fn *perigee.Function, calls *Calls, w *rttCache, at *draftBuffers) *scalingRound {
	d := pl.newScalingSimulation(v, fn, calls, w, at)
	for before := -1; d.replicaChanges != before; {
		before = d.replicaChanges
		d.adjustReplicas()
	}
	return d
}

// scaleAllToSteadyState replaces the advertised on-demand replicas of all functions with their steady state.
func (pl *Planner) scaleAllToSteadyState(v *perigee.View, profiles map[string]*Profile) {
	calls, w, at := CallsOf(v, nil), newRTTCache(pl.regionCatalogue), &draftBuffers{}
	ends := map[string][]perigee.Optional{}
	for name, fn := range v.Desired.Functions {
		if calls[name] == nil && pl.onDemandReplicas[name] == nil {
			continue
		}
		if calls[name] != nil {
			calls[name].profile = profiles[name]
		}
		if list := pl.scaleToSteadyState(v, fn, calls[name], w, at).replicaList(); len(list) > 0 {
			ends[name] = list
		}
	}
	pl.onDemandReplicas = ends
}

// latencyGainsByRegion lists the regions where another replica would reduce latency, highest gain first.
func (d *scalingRound) latencyGainsByRegion() (out []Offer) {
	for _, s := range d.bestNodePerRegion {
		list := append(append(d.replicaList(), d.minimumReplicas...), perigee.Optional{Node: s.id})
		if gain := secondsToMillis(d.totalLatency - d.traffic.totalLatency(replicaLocations(d.draftWithOnDemandReplicas(list)), d.rtts)); gain > 0 {
			out = append(out, Offer{s.region, s.id, gain})
		}
	}
	slices.SortFunc(out, func(a, b Offer) int { return cmp.Or(cmp.Compare(b.Gain, a.Gain), cmp.Compare(a.Region, b.Region)) })
	return out
}
