package placement

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
)

// policyNodes is a policy evaluated against the current nodes: the eligible nodes and the locations that require
// replicas. It is immutable and shared by functions with equal policies.
type policyNodes struct {
	*compiledPolicy
	open         []eligibleNode // sorted by ID; function-specific fields are unset
	requirements []requirement
}

// compiledPolicy is a parsed policy. It depends on the region catalogue but not on the nodes.
type compiledPolicy struct {
	key    string // policyKey(policy)
	policy *perigee.Policy
	rules  rules
	prefer []perigee.Term
	asks   []requirement // requirements, not yet matched to nodes
}

// nodesForPolicy evaluates a policy against the nodes, reusing the cached result for an equal policy.
func (pl *Planner) nodesForPolicy(p *perigee.Policy, at *scratch) *policyNodes {
	key := policyKey(p)
	if s := at.evaluated[key]; s != nil {
		return s
	}
	if at.evaluated == nil {
		at.evaluated = map[string]*policyNodes{}
	}
	if at.policies == nil {
		at.policies = map[string]*compiledPolicy{}
	}
	r := at.policies[key]
	if r == nil {
		r = &compiledPolicy{key: key, policy: p, rules: compile(p, pl.catalogue, nil)}
		r.prefer, _, _ = parseTerms(p.Prefer, nil)
		r.asks = r.rules.requirements()
		at.policies[key] = r
	}
	s := pl.newPolicyNodes(r)
	at.evaluated[key] = s
	return s
}

func (pl *Planner) newPolicyNodes(r *compiledPolicy) *policyNodes {
	s := &policyNodes{compiledPolicy: r, requirements: slices.Clone(r.asks)}
	regional := r.rules.regional() && !slices.ContainsFunc(r.prefer, func(t perigee.Term) bool { return t.Place == "" })
	standing, tiers := make([]exclusion, len(pl.regions)), make([]int32, len(pl.regions)) // per-region results, valid if no rule names a node or label
	for i, region := range pl.regions {
		n := perigee.NodeClaims{Region: region}
		standing[i], tiers[i] = r.rules.excludes(n), r.tier(n)
	}
	for i := range pl.members {
		m := &pl.members[i]
		if m.revoked || !m.routable {
			continue
		}
		out, tier := standing[m.region], tiers[m.region]
		if !regional {
			out, tier = r.rules.excludes(m.NodeClaims), r.tier(m.NodeClaims)
		}
		if out == nothing {
			s.open = append(s.open, eligibleNode{member: m, index: int32(len(s.open)), region: int32(m.region), zone: int32(m.zone), tier: tier})
		}
	}
	for i := range s.requirements {
		dm := &s.requirements[i]
		dm.matching = make([]bool, len(s.open))
		for k := range s.open {
			if r.rules.inAny(dm.terms, s.open[k].NodeClaims) {
				dm.matching[k] = true
				dm.open++
			}
		}
	}
	sortNarrowestFirst(s.requirements)
	return s
}

// recount returns a copy of the requirements, recounted and sorted for the given eligible nodes.
func recount(list []requirement, seats []eligibleNode) []requirement {
	out := slices.Clone(list)
	for i := range out {
		out[i].open = 0
		for k := range seats {
			if out[i].has(&seats[k]) {
				out[i].open++
			}
		}
	}
	sortNarrowestFirst(out)
	return out
}

// sortNarrowestFirst sorts requirements by their number of eligible nodes. Ties are ordered pin, callers, warm.
func sortNarrowestFirst(list []requirement) {
	slices.SortFunc(list, func(a, b requirement) int { return cmp.Or(cmp.Compare(a.open, b.open), cmp.Compare(a.ask, b.ask)) })
}

// counts returns the number of eligible nodes for each requirement, in manifest order.
func (s *policyNodes) counts() []int32 {
	out := make([]int32, len(s.requirements))
	for i := range s.requirements {
		out[s.requirements[i].ask] = int32(s.requirements[i].open)
	}
	return out
}

func (r *compiledPolicy) tier(n perigee.NodeClaims) int32 {
	return int32(tierOf(r.prefer, n, r.rules.regions))
}

// tierOf returns the index of the first prefer entry that matches the node, or len(prefer) if none does.
func tierOf(prefer []perigee.Term, n perigee.NodeClaims, regions *perigee.Regions) int {
	for i, t := range prefer {
		if t.Matches(n, regions) {
			return i
		}
	}
	return len(prefer)
}

// policyKey returns a cache key that is the same for equal policies.
func policyKey(p *perigee.Policy) string {
	var b strings.Builder
	list := func(places []string) {
		for _, s := range places {
			b.WriteString(s)
			b.WriteByte(0)
		}
		b.WriteByte(1)
	}
	list(p.Residency)
	list(p.Pin)
	list(p.Forbid)
	list(p.Prefer)
	for i := range p.Callers {
		list(p.Callers[i].From)
		list(p.Callers[i].Run)
	}
	b.WriteByte(2)
	for _, place := range slices.Sorted(maps.Keys(p.Warm)) {
		b.WriteString(place + "=" + strconv.Itoa(p.Warm[place]) + "\x00")
	}
	list([]string{p.Near, p.Survive, p.OnUnsatisfiable, strconv.Itoa(p.Max)})
	return b.String()
}

// requirement is a number of replicas needed in a location: one for a pin entry or caller rule, and n for a warm entry.
type requirement struct {
	rule     string // the rule in manifest syntax
	text     string // the location, for messages
	terms    []perigee.Term
	reason   Reason
	n        int
	ask      int16  // index in manifest order
	open     int    // number of eligible nodes in the location
	matching []bool // which nodes are in the location, by eligibleNode.index
}

// has reports whether a node is in the required location.
func (dm *requirement) has(s *eligibleNode) bool { return dm.matching[s.index] }

// hard reports whether the requirement comes from pin or callers rather than warm.
func (dm *requirement) hard() bool { return dm.reason != ReasonKeptWarm }

// requirements lists the replicas that pin, callers and warm require. They are later sorted narrowest first, so that a
// replica also counts for the wider locations that contain it.
func (r *rules) requirements() (list []requirement) {
	add := func(dm requirement, places ...string) {
		for _, place := range places {
			t, err := perigee.ParseTerm(place)
			if err != nil {
				t = perigee.Term{Place: place} // matches no node
			}
			dm.terms = append(dm.terms, t)
		}
		dm.text, dm.ask = strings.Join(places, ", "), int16(len(list))
		list = append(list, dm)
	}
	for _, place := range r.policy.Pin {
		add(requirement{rule: r.text(byPin), reason: ReasonPinned, n: 1}, place)
	}
	for i := range r.policy.Callers {
		add(requirement{rule: "callers = [" + formatCallerRule(&r.policy.Callers[i]) + "]", reason: ReasonForCallers, n: 1}, r.policy.Callers[i].Run...)
	}
	for _, place := range slices.Sorted(maps.Keys(r.policy.Warm)) {
		n := r.policy.Warm[place]
		add(requirement{rule: formatWarm(place, n), reason: ReasonKeptWarm, n: n}, place)
	}
	return list
}
