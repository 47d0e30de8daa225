package placement

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
)

// evaluatedPolicy is a policy evaluated against the current nodes: the eligible nodes and the locations that require
// replicas. It is immutable and shared by functions with equal policies.
type evaluatedPolicy struct {
	*compiledPolicy
	eligible     []eligibleNode // sorted by ID; function-specific fields are unset
	requirements []replicaRequirement
}

// compiledPolicy is a parsed policy. It depends on the region catalogue but not on the nodes.
type compiledPolicy struct {
	key                        string // cache key that is the same for equal policies
	policy                     *perigee.Policy
	rules                      hardRules
	prefer                     []perigee.Term
	requirementsBeforeMatching []replicaRequirement // requirements, not yet matched to nodes
}

// nodesForPolicy evaluates a policy against the nodes, reusing the cached result for an equal policy.
func (pl *Planner) nodesForPolicy(p *perigee.Policy, at *draftBuffers) *evaluatedPolicy {
	key := policyKey(p)
	if s := at.nodesByPolicy[key]; s != nil {
		return s
	}
	if at.nodesByPolicy == nil {
		at.nodesByPolicy = map[string]*evaluatedPolicy{}
	}
	if at.policies == nil {
		at.policies = map[string]*compiledPolicy{}
	}
	r := at.policies[key]
	if r == nil {
		r = &compiledPolicy{key: key, policy: p, rules: compileHardRules(p, pl.regionCatalogue, nil)}
		r.prefer, _, _ = parseTerms(p.Prefer, nil)
		r.requirementsBeforeMatching = r.rules.requirements()
		at.policies[key] = r
	}
	s := pl.evaluatePolicy(r)
	at.nodesByPolicy[key] = s
	return s
}

func (pl *Planner) evaluatePolicy(r *compiledPolicy) *evaluatedPolicy {
	s := &evaluatedPolicy{compiledPolicy: r, requirements: slices.Clone(r.requirementsBeforeMatching)}
	regional := r.rules.dependsOnlyOnRegion() && !slices.ContainsFunc(r.prefer, func(t perigee.Term) bool { return t.Place == "" })
	status, tiers := make([]exclusion, len(pl.regions)), make([]int32, len(pl.regions)) // per-region results, valid if no rule names a node or label
	for i, region := range pl.regions {
		n := perigee.NodeClaims{Region: region}
		status[i], tiers[i] = r.rules.excludingRule(n), r.preferListIndex(n)
	}
	for i := range pl.allNodes {
		m := &pl.allNodes[i]
		if m.revoked || !m.routable {
			continue
		}
		out, tier := status[m.regionIndex], tiers[m.regionIndex]
		if !regional {
			out, tier = r.rules.excludingRule(m.NodeClaims), r.preferListIndex(m.NodeClaims)
		}
		if out == notExcluded {
			s.eligible = append(s.eligible, eligibleNode{
				indexedNode:     m,
				index:           int32(len(s.eligible)),
				region:          int32(m.regionIndex),
				zone:            int32(m.zoneIndex),
				preferListIndex: tier,
			})
		}
	}
	for i := range s.requirements {
		req := &s.requirements[i]
		req.nodeMatches = make([]bool, len(s.eligible))
		for k := range s.eligible {
			if r.rules.matchesAny(req.terms, s.eligible[k].NodeClaims) {
				req.nodeMatches[k] = true
				req.eligibleCount++
			}
		}
	}
	sortNarrowestFirst(s.requirements)
	return s
}

// recountRequirements returns a copy of the requirements, recounted and sorted for the given eligible nodes.
func recountRequirements(list []replicaRequirement, eligible []eligibleNode) []replicaRequirement {
	out := slices.Clone(list)
	for i := range out {
		out[i].eligibleCount = 0
		for k := range eligible {
			if out[i].matches(&eligible[k]) {
				out[i].eligibleCount++
			}
		}
	}
	sortNarrowestFirst(out)
	return out
}

// sortNarrowestFirst sorts requirements by their number of eligible nodes. Ties are ordered pin, callers, warm.
func sortNarrowestFirst(list []replicaRequirement) {
	slices.SortFunc(list, func(a, b replicaRequirement) int {
		return cmp.Or(cmp.Compare(a.eligibleCount, b.eligibleCount), cmp.Compare(a.manifestIndex, b.manifestIndex))
	})
}

// eligibleCounts returns the number of eligible nodes for each requirement, in manifest order.
func (s *evaluatedPolicy) eligibleCounts() []int32 {
	out := make([]int32, len(s.requirements))
	for i := range s.requirements {
		out[s.requirements[i].manifestIndex] = int32(s.requirements[i].eligibleCount)
	}
	return out
}

func (r *compiledPolicy) preferListIndex(n perigee.NodeClaims) int32 {
	return int32(preferListIndex(r.prefer, n, r.rules.regions))
}

// preferListIndex returns the index of the first prefer entry that matches the node, or len(prefer) if none does.
func preferListIndex(prefer []perigee.Term, n perigee.NodeClaims, regions *perigee.Regions) int {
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

// replicaRequirement is a number of replicas needed in a location: one for a pin entry or caller rule, and n for a
// warm entry.
type replicaRequirement struct {
	rule          string // the rule in manifest syntax
	location      string // the location, for messages
	terms         []perigee.Term
	reason        Reason
	replicas      int
	manifestIndex int16  // index in manifest order
	eligibleCount int    // number of eligible nodes in the location
	nodeMatches   []bool // which nodes are in the location, by eligibleNode.index
}

// matches reports whether a node is in the required location.
func (req *replicaRequirement) matches(s *eligibleNode) bool { return req.nodeMatches[s.index] }

// isHard reports whether the requirement comes from pin or callers rather than warm.
func (req *replicaRequirement) isHard() bool { return req.reason != ReasonKeptWarm }

// requirements lists the replicas that pin, callers and warm require. They are later sorted narrowest first, so that a
// replica also counts for the wider locations that contain it.
func (r *hardRules) requirements() (list []replicaRequirement) {
	add := func(req replicaRequirement, places ...string) {
		for _, place := range places {
			t, err := perigee.ParseTerm(place)
			if err != nil {
				t = perigee.Term{Place: place} // matches no node
			}
			req.terms = append(req.terms, t)
		}
		req.location, req.manifestIndex = strings.Join(places, ", "), int16(len(list))
		list = append(list, req)
	}
	for _, place := range r.policy.Pin {
		add(replicaRequirement{rule: r.formatRule(excludedByPin), reason: ReasonPinned, replicas: 1}, place)
	}
	for i := range r.policy.Callers {
		add(replicaRequirement{
			rule:     "callers = [" + formatCallerRule(&r.policy.Callers[i]) + "]",
			reason:   ReasonForCallers,
			replicas: 1,
		}, r.policy.Callers[i].Run...)
	}
	for _, place := range slices.Sorted(maps.Keys(r.policy.Warm)) {
		n := r.policy.Warm[place]
		add(replicaRequirement{rule: formatWarmSetting(place, n), reason: ReasonKeptWarm, replicas: n}, place)
	}
	return list
}
