package placement

import (
	"cmp"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
)

// Fleet holds the plans of all functions in a View, without verdicts. It is immutable and safe for concurrent use.
type Fleet struct {
	desired  *perigee.Desired
	planner  *Planner
	policies map[string]*compiledPolicy  // by policy
	open     map[*compiledPolicy][]int32 // number of eligible nodes for each requirement of a policy
	plans    map[string]*cachedPlan      // by function
}

// cachedPlan is a function's plan, with the data needed to decide whether a cluster change invalidates it.
type cachedPlan struct {
	*compiledPolicy
	key   string
	fn    *perigee.Function
	plan  Plan
	steps []planStep
	hash  uint64
	near  bool // the plan depends on latency measurements or on another function
	short bool // the plan is incomplete, so any node change may improve it
	tight bool // max limits the requirements, so every step depends on all nodes
}

// planStep records which node one step of a draft selected, and why.
type planStep struct {
	region perigee.Region
	zone   string
	id     perigee.NodeID
	tier   int32
	score  uint64
	ask    int16 // index of the requirement, or anyNode or oneNode
	alone  byte  // 'z' or 'r' if the step required a zone or region without replicas
}

// NewFleet plans all functions of a View.
func NewFleet(v *perigee.View) *Fleet {
	f := &Fleet{planner: &Planner{catalogue: v.Desired.Regions}, policies: map[string]*compiledPolicy{}, plans: make(map[string]*cachedPlan, len(v.Desired.Functions))}
	return f.Next(v)
}

// Next plans all functions of a newer View, reusing the plans that cannot have changed. The result equals that of
// NewFleet.
func (f *Fleet) Next(v *perigee.View) *Fleet {
	next := &Fleet{desired: v.Desired, planner: NewPlanner(v), policies: f.policies, plans: maps.Clone(f.plans), open: map[*compiledPolicy][]int32{}}
	fresh := !f.planner.catalogue.Equal(next.planner.catalogue)
	if fresh || len(f.policies) > 2*len(v.Desired.Functions)+100 {
		next.policies = map[string]*compiledPolicy{}
	} else {
		next.planner.catalogue = f.planner.catalogue // keep the equal catalogue that cached policies use
	}
	changes := f.planner.diffNodes(next.planner)
	moved, differ := f.planner.diffOnDemand(next.planner)
	if !fresh && len(changes) == 0 && !differ && f.desired == v.Desired {
		return f
	}
	at := &scratch{policies: next.policies}
	seen := map[*compiledPolicy]*policyImpact{}
	carry := func(name string, fn *perigee.Function, k *cachedPlan) {
		if !fresh && k != nil && k.matches(fn) && !moved[name] && !next.planner.revisionAffectsPlan(k.fn, fn) {
			e := seen[k.compiledPolicy]
			if e == nil {
				e = newPolicyImpact(k.compiledPolicy, changes, f.open[k.compiledPolicy])
				seen[k.compiledPolicy] = e
				next.open[k.compiledPolicy] = e.open
			}
			if k.stillValid(e, len(changes)+len(moved)) {
				if k.fn != fn {
					next.plans[name] = k.withFunction(fn)
				}
				return
			}
		}
		k = next.planner.newCachedPlan(fn, at)
		next.plans[name] = k
		if next.open[k.compiledPolicy] == nil {
			next.open[k.compiledPolicy] = at.evaluated[k.key].counts()
		}
	}
	if f.desired == v.Desired {
		for name, k := range f.plans {
			carry(name, k.fn, k)
		}
		return next
	}
	for name, fn := range v.Desired.Functions {
		carry(name, fn, f.plans[name])
	}
	if len(next.plans) > len(v.Desired.Functions) {
		maps.DeleteFunc(next.plans, func(name string, _ *cachedPlan) bool { return v.Desired.Functions[name] == nil })
	}
	return next
}

// Plan returns a function's plan without verdicts. It computes a new plan if fn is not in the View or differs from the
// version there. The caller must not modify the result.
func (f *Fleet) Plan(fn *perigee.Function) Plan {
	if k := f.plans[fn.Name]; k != nil && k.matches(fn) && !f.planner.revisionAffectsPlan(k.fn, fn) {
		return k.plan
	}
	return f.planner.draft(fn, &scratch{}).plan()
}

// Explain returns the plan of a function with its verdicts.
func (f *Fleet) Explain(fn *perigee.Function) Plan { return f.planner.Plan(fn) }

// Planner returns the planner of the View.
func (f *Fleet) Planner() *Planner { return f.planner }

func (pl *Planner) newCachedPlan(fn *perigee.Function, at *scratch) *cachedPlan {
	d := pl.draft(fn, at)
	near := d.policy.Near
	k := &cachedPlan{
		compiledPolicy: d.compiledPolicy, key: d.key, fn: fn, plan: d.plan(), steps: make([]planStep, len(d.replicas)), hash: hashName(fn.Name),
		near:  near != "" && near != perigee.NearClient,
		short: len(d.unsatisfied)+len(d.relaxed) > 0 || len(d.replicas) < BaseHolders && !d.capped || d.limitedByDisk() || d.missed,
		tight: d.policy.Max > 0 && len(d.asks) > 0,
	}
	for i, h := range d.replicas {
		t := planStep{region: h.Region, zone: h.Zone, id: h.ID, tier: h.tier, score: h.score, ask: h.ask}
		if h.reason == ReasonSurvives {
			t.alone = d.policy.Survive[0]
		}
		k.steps[i] = t
	}
	return k
}

// matches reports whether fn has the name and policy for which the plan was made.
func (k *cachedPlan) matches(fn *perigee.Function) bool {
	return k.fn == fn || k.fn.Name == fn.Name && (k.fn.Policy() == fn.Policy() || k.key == policyKey(fn.Policy()))
}

// revisionAffectsPlan reports whether a change of live revision requires replanning. It does if some disk is full,
// because that node can host only the revisions it already has.
func (pl *Planner) revisionAffectsPlan(a, b *perigee.Function) bool {
	return pl.full && a != b && live(a) != live(b)
}

func live(fn *perigee.Function) perigee.RevisionID {
	if fn.Live == nil {
		return ""
	}
	return fn.Live.ID
}

func (k *cachedPlan) withFunction(fn *perigee.Function) *cachedPlan {
	other := *k
	other.fn = fn
	return &other
}

// nodeChange is a node's state before and after a change. old is nil for an added node, and new for a removed one.
type nodeChange struct{ old, new *member }

// diffNodes returns the node changes that can affect plans.
func (pl *Planner) diffNodes(next *Planner) (out []nodeChange) {
	old, new := pl.members, next.members
	for len(old) > 0 || len(new) > 0 {
		switch {
		case len(new) == 0 || len(old) > 0 && old[0].ID < new[0].ID:
			out, old = append(out, nodeChange{old: &old[0]}), old[1:]
		case len(old) == 0 || new[0].ID < old[0].ID:
			out, new = append(out, nodeChange{new: &new[0]}), new[1:]
		default:
			if !equalForPlanning(&old[0], &new[0]) {
				out = append(out, nodeChange{&old[0], &new[0]})
			}
			old, new = old[1:], new[1:]
		}
	}
	return out
}

// equalForPlanning reports whether two states of a node are equal in all fields that affect plans.
func equalForPlanning(a, b *member) bool {
	return a.Peer == b.Peer && a.revoked == b.revoked ||
		a.State == b.State && a.routable == b.routable && a.revoked == b.revoked && a.Region == b.Region && a.Zone == b.Zone &&
			a.Full == b.Full && (!a.Full || maps.Equal(a.Revisions, b.Revisions)) && a.weight == b.weight && maps.Equal(a.Labels, b.Labels) && maps.Equal(a.Near, b.Near)
}

// policyImpact summarizes how node changes affect the functions that share a policy.
type policyImpact struct {
	left               []*member   // changed nodes that were eligible before
	added              []addedNode // changed nodes that are eligible now
	affectsRequirement bool        // a changed node matches a requirement
	reordered          bool        // the order in which requirements are processed changed
	open               []int32     // new number of eligible nodes per requirement
	full               bool        // a changed node's disk is or was full
}

// addedNode is a node that became eligible under a policy.
type addedNode struct {
	*member
	tier int32
	asks []bool // which requirements it satisfies
}

func newPolicyImpact(r *compiledPolicy, changes []nodeChange, open []int32) *policyImpact {
	e := &policyImpact{open: slices.Clone(open)}
	if e.open == nil {
		e.open = []int32{}
	}
	seat := func(m *member) bool {
		return m != nil && m.routable && !m.revoked && r.rules.excludes(m.NodeClaims) == nothing
	}
	count := func(m *member, n int32) []bool {
		in := make([]bool, len(r.asks))
		for i := range r.asks {
			if in[i] = r.rules.inAny(r.asks[i].terms, m.NodeClaims); in[i] {
				e.open[i] += n
				e.affectsRequirement = true
			}
		}
		return in
	}
	for _, c := range changes {
		e.full = e.full || c.old != nil && c.old.Full || c.new != nil && c.new.Full
		if seat(c.old) {
			count(c.old, -1)
			e.left = append(e.left, c.old)
		}
		if seat(c.new) {
			e.added = append(e.added, addedNode{c.new, r.tier(c.new.NodeClaims), count(c.new, 1)})
		}
	}
	e.reordered = !slices.Equal(requirementOrder(open), requirementOrder(e.open))
	return e
}

// requirementOrder returns requirement indexes in processing order, fewest eligible nodes first.
func requirementOrder(open []int32) []int {
	out := make([]int, len(open))
	for i := range out {
		out[i] = i
	}
	slices.SortStableFunc(out, func(a, b int) int { return cmp.Compare(open[a], open[b]) })
	return out
}

// stillValid reports whether replanning is certain to produce the same plan.
func (k *cachedPlan) stillValid(e *policyImpact, changes int) bool {
	if k.near || k.short && changes > 0 || e.full || e.reordered || k.tight && e.affectsRequirement {
		return false
	}
	for _, m := range e.left {
		if slices.Contains(k.plan.Holders, m.ID) {
			return false
		}
	}
	for i := range e.added {
		if k.wouldSelect(&e.added[i]) {
			return false
		}
	}
	return true
}

// wouldSelect reports whether any step of the plan would have selected the added node.
func (k *cachedPlan) wouldSelect(m *addedNode) bool {
	n := planStep{region: m.Region, zone: m.Zone, id: m.ID, tier: m.tier, score: m.score(k.hash)}
	for i := range k.steps {
		if t := &k.steps[i]; (t.ask == anyNode || t.ask >= 0 && m.asks[t.ask]) && k.fits(&n, t, i) && k.outranks(&n, t, i) {
			return true
		}
	}
	return false
}

// fits reports whether a node meets the zone or region constraint of step i.
func (k *cachedPlan) fits(n, t *planStep, i int) bool {
	zones, regions := k.counts(n, i)
	return t.alone == 0 || t.alone == 'z' && zones == 0 || t.alone == 'r' && regions == 0
}

// outranks reports whether n ranks above t, the node selected in step i. It must match the order in draft.placeBest.
func (k *cachedPlan) outranks(n, t *planStep, i int) bool {
	nz, nr := k.counts(n, i)
	tz, tr := k.counts(t, i)
	switch {
	case n.tier != t.tier:
		return n.tier < t.tier
	case nz != tz:
		return nz < tz
	case nr != tr:
		return nr < tr
	case n.score != t.score:
		return n.score > t.score
	}
	return n.id < t.id
}

// counts returns the number of replicas in n's zone and region before step i.
func (k *cachedPlan) counts(n *planStep, i int) (zone, region int) {
	for j := range k.steps[:i] {
		if t := &k.steps[j]; t.region == n.region {
			region++
			if t.zone == n.zone {
				zone++
			}
		}
	}
	return zone, region
}
