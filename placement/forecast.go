package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// Offer is the latency that an additional replica in a region would save.
type Offer struct {
	Region perigee.Region `json:"region"`
	Node   perigee.NodeID `json:"node"` // the node that would be selected
	Gain   uint32         `json:"gain"` // total latency saved, in milliseconds per second of traffic
}

// EnterGain is the minimum gain for adding an on-demand replica, in milliseconds per second of traffic.
const EnterGain = uint32(1000 * enterGain)

// Foresee returns the steady-state plan that autoscaling would reach if the function's traffic stayed constant.
func Foresee(v *perigee.View, fn *perigee.Function) Plan {
	pl := NewPlanner(v)
	d := pl.converge(v, fn, CallsOf(v, func(name string) bool { return name == fn.Name })[fn.Name], newRTTCache(pl.catalogue), &scratch{})
	dr := pl.draftWith(fn, &scratch{}, d.list())
	p := dr.plan()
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
	d := f.planner.newSimulation(v, fn, calls, newRTTCache(f.planner.catalogue), &scratch{})
	d.evaluate()
	return calls, d.offers()
}

// newSimulation returns a scaling round without delays that starts from the currently advertised replicas.
func (pl *Planner) newSimulation(v *perigee.View, fn *perigee.Function, calls *Calls, w *rttCache, at *scratch) *scalingRound {
	if calls == nil {
		calls = &Calls{}
	}
	d := &scalingRound{scalingState: &scalingState{calls: calls}, planner: pl, fn: fn, view: v, rtts: w, at: at, now: time.Time{}, immediate: true}
	d.adopt(pl.optional[fn.Name], d.now)
	return d
}

// converge runs scaling rounds until nothing changes. It terminates because each move lowers the combined cost of
// latency and replicas.
func (pl *Planner) converge(v *perigee.View, fn *perigee.Function, calls *Calls, w *rttCache, at *scratch) *scalingRound {
	d := pl.newSimulation(v, fn, calls, w, at)
	for before := -1; d.moves != before; {
		before = d.moves
		d.decide()
	}
	return d
}

// convergeAll replaces the advertised on-demand replicas of all functions with their steady state.
func (pl *Planner) convergeAll(v *perigee.View) {
	calls, w, at := CallsOf(v, nil), newRTTCache(pl.catalogue), &scratch{}
	ends := map[string][]perigee.Optional{}
	for name, fn := range v.Desired.Functions {
		if calls[name] == nil && pl.optional[name] == nil {
			continue
		}
		if list := pl.converge(v, fn, calls[name], w, at).list(); len(list) > 0 {
			ends[name] = list
		}
	}
	pl.optional = ends
}

// offers lists the regions where another replica would reduce latency, highest gain first.
func (d *scalingRound) offers() (out []Offer) {
	for _, s := range d.open {
		list := append(append(d.list(), d.fillers...), perigee.Optional{Node: s.id})
		if gain := millis(d.latency - d.calls.totalLatency(sitesOf(d.plan(list)), d.rtts)); gain > 0 {
			out = append(out, Offer{s.region, s.id, gain})
		}
	}
	slices.SortFunc(out, func(a, b Offer) int { return cmp.Or(cmp.Compare(b.Gain, a.Gain), cmp.Compare(a.Region, b.Region)) })
	return out
}
