package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Change is a hypothetical change to the cluster, for WhatIf.
type Change struct {
	Lose []string          `json:"lose,omitempty"` // locations that fail: regions, groups, node:<id>, label:<key>=<value>
	Add  []Added           `json:"add,omitempty"`  // nodes that join
	Rate float64           `json:"rate,omitempty"` // traffic multiplier; 0 leaves traffic unchanged
	Spec *perigee.Function `json:"spec,omitempty"` // a function to deploy, replacing any with the same name

	Profiles map[string]*Profile `json:"-"` // the measured round trips, by function; may be nil
}

// Added is a number of nodes that join in a region.
type Added struct {
	Region perigee.Region `json:"region"`
	Nodes  int            `json:"nodes"`
}

// Outcome is the result of WhatIf.
type Outcome struct {
	Lost      []perigee.NodeID  `json:"lost"`
	Added     []perigee.NodeID  `json:"added"`
	Functions []FunctionOutcome `json:"functions"` // functions that move or have unmet requirements, sorted by name
	Same      int               `json:"same"`      // number of unaffected functions
	Copies    int               `json:"copies"`    // bundles to be copied
	Bytes     perigee.Bytes     `json:"bytes"`
	Overload  []string          `json:"overload"` // nodes whose load would exceed their capacity
}

// FunctionOutcome is the effect of a Change on one function.
type FunctionOutcome struct {
	Function    string                    `json:"function"`
	Before      []perigee.NodeID          `json:"before"` // current replicas; nil for a new function
	After       []perigee.NodeID          `json:"after"`
	Copy        perigee.Bytes             `json:"copy"`            // bundle bytes to transfer to new replicas
	Calls       *Calls                    `json:"calls,omitempty"` // projected traffic, or nil
	Gains       map[perigee.NodeID]uint32 `json:"gains,omitempty"` // latency saved by each on-demand replica, in ms per second of traffic
	Unsatisfied []string                  `json:"unsatisfied,omitempty"`
	Relaxed     []string                  `json:"relaxed,omitempty"`
	Ways        []LatencyChange           `json:"ways"` // latency by client region

	// RoutesNow and Routes have the same routes and entry regions, before and after the change. They are empty unless the
	// function has a Profile.
	RoutesNow []RoutePlacement `json:"routes_now,omitempty"`
	Routes    []RoutePlacement `json:"routes,omitempty"`
}

// LatencyChange compares the latency for clients in one region before and after a Change. It is estimated from distance and
// includes the hop to the nearest gateway.
type LatencyChange struct {
	From    perigee.Region `json:"from"`
	Now     time.Duration  `json:"now"` // 0 if no node can serve the request
	RunsNow perigee.Region `json:"runs_now,omitempty"`
	Then    time.Duration  `json:"then"`
	Runs    perigee.Region `json:"runs,omitempty"`
	Refused string         `json:"refused,omitempty"` // why the request would be refused after the change
}

// WhatIf simulates a change using the production planner and router. It compares the current and the changed View,
// assuming that all replicas in both are ready.
func WhatIf(v *perigee.View, c Change) (Outcome, error) {
	// Empty lists must appear in JSON as [], not as null.
	out := Outcome{
		Lost:      []perigee.NodeID{},
		Added:     []perigee.NodeID{},
		Functions: []FunctionOutcome{},
		Overload:  []string{},
	}
	then, err := c.apply(v, &out)
	if err != nil {
		return out, err
	}

	// Nodes that are new or newly allowed have not measured their distance to the data, so scaling uses estimates.
	end := NewPlanner(then)
	profiles := map[string]*Profile{}
	for name, p := range c.Profiles {
		if fn := v.Desired.Functions[name]; fn != nil && p != nil {
			profiles[name] = p.anticipate(fn, v, then)
		}
	}
	end.scaleAllToSteadyState(then, profiles)

	plansNow, plansThen := planAllFunctions(v, NewPlanner(v)), planAllFunctions(then, end)
	settledNow, settledThen := applyPlans(v, plansNow), applyPlans(then, plansThen)
	regions, calls := regionsWithNodes(v, then), CallsOf(then, nil)

	for _, name := range slices.Sorted(maps.Keys(then.Desired.Functions)) {
		fn := then.Desired.Functions[name]
		f := FunctionOutcome{
			Function:    name,
			Calls:       calls[name],
			Gains:       onDemandLatencyGains(end.onDemandReplicas[name], plansThen[name]),
			After:       plansThen[name].Replicas,
			Unsatisfied: plansThen[name].Unsatisfied,
			Relaxed:     plansThen[name].Relaxed,
		}
		old := v.Desired.Functions[name]
		if old != nil {
			f.Before = plansNow[name].Replicas
		}

		for _, id := range f.After {
			if p := v.Observed.Nodes[id]; p == nil || p.Revisions[fn.Live.ID] == perigee.Absent {
				f.Copy += CopySize(fn.Live)
				out.Copies++
			}
		}
		out.Bytes += f.Copy

		if p := profiles[name]; p != nil {
			f.RoutesNow, f.Routes = c.Profiles[name].Explain(old, settledNow), p.Explain(fn, settledThen)
		}
		routesStay := slices.EqualFunc(f.RoutesNow, f.Routes, func(a, b RoutePlacement) bool { return a.Runs == b.Runs })
		if slices.Equal(f.Before, f.After) && routesStay && len(f.Unsatisfied)+len(f.Relaxed) == 0 {
			out.Same++
			continue
		}

		for _, region := range regions {
			rtt := LatencyChange{From: region}
			if old != nil {
				rtt.Now, rtt.RunsNow, _ = simulateRequest(old, settledNow, region)
			}
			rtt.Then, rtt.Runs, rtt.Refused = simulateRequest(fn, settledThen, region)
			f.Ways = append(f.Ways, rtt)
		}
		out.Functions = append(out.Functions, f)
	}

	out.Overload = overloadedNodes(then, plansThen)
	return out, nil
}

// onDemandLatencyGains returns the latency saved by each on-demand replica in the plan.
func onDemandLatencyGains(list []perigee.Optional, p Plan) map[perigee.NodeID]uint32 {
	out := map[perigee.NodeID]uint32{}
	for _, o := range list {
		if slices.Contains(p.Replicas, o.Node) {
			out[o.Node] = o.Gain
		}
	}
	return out
}

// apply returns a copy of the View with the change applied.
func (c *Change) apply(v *perigee.View, out *Outcome) (*perigee.View, error) {
	nodes := maps.Clone(v.Observed.Nodes)
	if err := c.loseNodes(v, nodes, out); err != nil {
		return nil, err
	}
	if err := c.addNodes(v, nodes, out); err != nil {
		return nil, err
	}

	desired := *v.Desired
	c.rerouteTraffic(nodes, v.Desired, out.Lost)
	if c.Spec != nil {
		desired.Functions = maps.Clone(desired.Functions)
		if desired.Functions == nil {
			desired.Functions = map[string]*perigee.Function{}
		}
		desired.Functions[c.Spec.Name] = c.Spec
	}
	return &perigee.View{Desired: &desired, Observed: &perigee.Observed{Self: v.Observed.Self, Nodes: nodes, At: v.Observed.At}}, nil
}

// loseNodes replaces the nodes that c.Lose names with dead copies, and lists them in out.
func (c *Change) loseNodes(v *perigee.View, nodes map[perigee.NodeID]*perigee.Peer, out *Outcome) error {
	for _, s := range c.Lose {
		t, err := perigee.ParseTerm(s)
		if err != nil {
			return fmt.Errorf("lose: %w", err)
		}

		n := len(out.Lost)
		for _, id := range slices.Sorted(maps.Keys(nodes)) {
			if p := nodes[id]; t.Matches(p.NodeClaims, v.Desired.Regions) && p.Routable() {
				dead := *p
				dead.State = perigee.NodeDead
				nodes[id] = &dead
				out.Lost = append(out.Lost, id)
			}
		}
		if n == len(out.Lost) {
			return fmt.Errorf("lose: no node in service is in %q: `perigee node ls` shows where they are", s)
		}
	}
	return nil
}

// addNodes adds the nodes that c.Add asks for, and lists them in out.
func (c *Change) addNodes(v *perigee.View, nodes map[perigee.NodeID]*perigee.Peer, out *Outcome) error {
	containers := usualContainerSupport(v)
	for _, a := range c.Add {
		if _, ok := v.Desired.Regions.Lookup(a.Region); !ok {
			return fmt.Errorf("add: this cluster has no region %q: `perigee region ls` lists them", a.Region)
		}

		for i := 1; i <= a.Nodes; {
			id := perigee.NodeID(fmt.Sprintf("%s-new-%d", a.Region, i))
			i++
			if nodes[id] != nil { // the name is taken, so count one further
				a.Nodes++
				continue
			}
			p := &perigee.Peer{State: perigee.NodeAlive}
			p.ID, p.Node, p.Region, p.Containers = id, id, a.Region, containers
			nodes[id] = p
			out.Added = append(out.Added, id)
		}
	}
	return nil
}

// rerouteTraffic moves the traffic of lost nodes to the nearest remaining gateways and applies the traffic
// multiplier.
func (c *Change) rerouteTraffic(nodes map[perigee.NodeID]*perigee.Peer, desired *perigee.Desired, lost []perigee.NodeID) {
	v := &perigee.View{Desired: desired, Observed: &perigee.Observed{Nodes: nodes}}
	give := func(id perigee.NodeID, from map[string]perigee.Traffic, rate float64) {
		p := *nodes[id]
		p.Traffic = maps.Clone(p.Traffic)
		if p.Traffic == nil {
			p.Traffic = map[string]perigee.Traffic{}
		}
		for name, t := range from {
			sum := p.Traffic[name]
			sum.Asked += uint32(rate * float64(t.Asked))
			sum.Busy += uint32(rate * float64(t.Busy))
			p.Traffic[name] = sum
		}
		nodes[id] = &p
	}
	for _, id := range lost {
		if to, _ := Gateway(v, nodes[id].Region); to != "" {
			give(to, nodes[id].Traffic, 1)
		}
	}
	if c.Rate == 0 {
		return
	}
	for id, p := range nodes {
		give(id, p.Traffic, c.Rate-1)
	}
}

func planAllFunctions(v *perigee.View, pl *Planner) map[string]Plan {
	plans := make(map[string]Plan, len(v.Desired.Functions))
	at := &draftBuffers{}
	for name, fn := range v.Desired.Functions {
		plans[name] = pl.draftPlan(fn, at).toPlan()
	}
	return plans
}

// applyPlans returns a View in which all plans have been carried out and all nodes are idle.
func applyPlans(v *perigee.View, plans map[string]Plan) *perigee.View {
	nodes := make(map[perigee.NodeID]*perigee.Peer, len(v.Observed.Nodes))
	for id, p := range v.Observed.Nodes {
		q := *p
		q.Load.InFlight = 0
		q.Revisions = map[perigee.RevisionID]perigee.Warmth{}
		nodes[id] = &q
	}
	for name, plan := range plans {
		rev := v.Desired.Functions[name].Live.ID
		for _, id := range plan.Replicas {
			nodes[id].Revisions[rev] = perigee.Held
			if plan.Warm[id] {
				nodes[id].Revisions[rev] = perigee.Warm
			}
		}
	}
	return &perigee.View{Desired: v.Desired, Observed: &perigee.Observed{Self: v.Observed.Self, Nodes: nodes, At: v.Observed.At}}
}

// regionsWithNodes lists the regions that have nodes in any of the Views. WhatIf assumes that clients are in those
// regions.
func regionsWithNodes(views ...*perigee.View) (out []perigee.Region) {
	for _, v := range views {
		for _, p := range v.Observed.Nodes {
			if !slices.Contains(out, p.Region) && !v.Desired.Revoked[p.ID] && p.State != perigee.NodeLeft {
				out = append(out, p.Region)
			}
		}
	}
	slices.Sort(out)
	return out
}

// Gateway returns the routable node nearest to clients in a region, and its latency. Ties are broken by name. id is
// empty if no node is routable.
func Gateway(v *perigee.View, region perigee.Region) (id perigee.NodeID, away time.Duration) {
	for _, p := range v.Observed.Nodes {
		if !p.Routable() || v.Desired.Revoked[p.ID] {
			continue
		}
		d := estimateRTT(v.Desired.Regions, region, p.Region)
		if id == "" || cmp.Or(cmp.Compare(d, away), strings.Compare(string(p.ID), string(id))) < 0 {
			id, away = p.ID, d
		}
	}
	return id, away
}

// Away estimates the round-trip time between clients in a region and a node.
func Away(v *perigee.View, region perigee.Region, node *perigee.Peer) time.Duration {
	return estimateRTT(v.Desired.Regions, region, node.Region)
}

// simulateRequest returns the latency and serving region of a request from a region, or why it would be refused.
func simulateRequest(fn *perigee.Function, v *perigee.View, from perigee.Region) (time.Duration, perigee.Region, string) {
	entry, away := Gateway(v, from)
	if entry == "" {
		return 0, "", "no node is in service"
	}
	d := Route(Demand{Function: fn, Entry: entry, Caller: from}, v, nil, time.Time{}, 0)
	if d.Refusal != nil {
		return 0, "", d.Refusal.Detail
	}
	best := &d.Candidates[0]
	return away + best.Score.Total, best.Region, ""
}

// overloadedNodes lists the nodes that would run out of slots if each function's load were spread evenly over its
// replicas.
func overloadedNodes(v *perigee.View, plans map[string]Plan) []string {
	busy := map[string]float64{}
	for _, p := range v.Observed.Nodes {
		for name, t := range p.Traffic {
			busy[name] += float64(t.Busy) / 100
		}
	}
	load := map[perigee.NodeID]float64{}
	for name, n := range busy {
		for _, id := range plans[name].Replicas {
			load[id] += n / float64(len(plans[name].Replicas))
		}
	}
	out := []string{}
	for _, id := range slices.Sorted(maps.Keys(load)) {
		if slots := v.Observed.Nodes[id].Load.Slots; slots > 0 && load[id] > float64(slots) {
			out = append(out, fmt.Sprintf("%s in %s: %.0f concurrent requests exceed the node's capacity of %d", id, v.Observed.Nodes[id].Region, load[id], slots))
		}
	}
	return out
}
