package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// planDraft is a function's placement plan under construction.
type planDraft struct {
	*Planner
	*evaluatedPolicy
	fn         *perigee.Function
	nearTarget *nearTarget
	callees    calleeRules

	oneInstance bool // see oneinstance.go

	requirements           []replicaRequirement // replicas that the policy requires, recounted if a node's disk is full
	nodes                  []eligibleNode
	replicas               []*replica // in order of selection
	replicasPerRegion      []int32    // replica count, indexed by indexedNode.regionIndex
	replicasPerZone        []int32    // replica count, indexed by indexedNode.zoneIndex
	reachedMaxReplicas     bool       // the max setting prevented adding a replica
	skippedOnDemandReplica bool       // an on-demand replica's node was not eligible

	unmetRequirements  []string
	waivedRequirements []string
}

// eligibleNode is a routable node that the policy allows, with its ranking keys. It is kept small because there is one
// per function and node.
type eligibleNode struct {
	*indexedNode
	rendezvousScore         uint64
	index                   int32 // position in evaluatedPolicy.eligible
	region, zone            int32 // copied from indexedNode for speed
	preferListIndex         int32 // index of the first matching prefer entry, or len(prefer) if none matches
	nearTargetLatencyBucket int8  // latency to the near target on a log2 scale; 0 if under 1 ms or there is no target
	selected                bool
	avoided                 bool // gets only call-free requests, because a called function would refuse its calls
}

// replica is an eligible node that was selected for the plan.
type replica struct {
	*eligibleNode
	warm             bool
	requirementIndex int16 // index of the requirement it was selected for, or noRequirement or selectedByAutoscaling
	reason           Reason
	rule             string
	latencyGain      uint32 // latency saved by an on-demand replica
}

// Values of replica.requirementIndex for replicas that were not selected for a requirement.
const (
	noRequirement         = -1 - iota // selected as the best available node
	selectedByAutoscaling             // selected because autoscaling chose this node
)

// draftBuffers holds buffers and caches that successive drafts reuse.
type draftBuffers struct {
	nodes                              []eligibleNode
	replicasPerRegion, replicasPerZone []int32
	nodesByPolicy                      map[string]*evaluatedPolicy
	policies                           map[string]*compiledPolicy // compiled policies by policyKey
}

func newPlanDraft(pl *Planner, fn *perigee.Function, at *draftBuffers) *planDraft {
	d := &planDraft{
		Planner:           pl,
		fn:                fn,
		evaluatedPolicy:   pl.nodesForPolicy(fn.Policy(), at),
		nearTarget:        pl.resolveNearTarget(fn),
		callees:           calleeRulesOf(fn, pl.desired),
		replicasPerRegion: resizeAndZero(&at.replicasPerRegion, pl.regionCount),
		replicasPerZone:   resizeAndZero(&at.replicasPerZone, pl.zoneCount),
	}
	d.nodes, d.oneInstance = at.nodes[:0], manifest.HasOneInstance(fn)
	hash := hashName(fn.Name)
	for i := range d.evaluatedPolicy.eligible {
		s := d.evaluatedPolicy.eligible[i]
		if lacksDiskSpace(s.Peer, fn) || cannotRun(fn, s.Peer) {
			continue
		}
		s.rendezvousScore = s.indexedNode.weightedScore(hash)
		if d.nearTarget != nil {
			s.nearTargetLatencyBucket = int8(d.nearTarget.latencyBucket(s.indexedNode))
		}
		d.nodes = append(d.nodes, s)
	}
	at.nodes = d.nodes
	d.requirements = d.evaluatedPolicy.requirements
	if d.limitedByRevision() {
		d.requirements = recountRequirements(d.requirements, d.nodes)
	}
	return d
}

// limitedByRevision reports whether a full disk or the function's image excludes an otherwise eligible node.
func (d *planDraft) limitedByRevision() bool { return len(d.nodes) < len(d.evaluatedPolicy.eligible) }

// lacksDiskSpace reports whether a node neither has the live revision nor has room for it.
func lacksDiskSpace(p *perigee.Peer, fn *perigee.Function) bool {
	if !limitsBundles(p) || fn.Live == nil {
		return false
	}
	fits := !p.Full && fn.Live.Size <= p.BundleRoom
	return !fits && p.Revisions[fn.Live.ID] == perigee.Absent
}

// limitsBundles reports whether a node's disk is too full for some or all new bundles.
func limitsBundles(p *perigee.Peer) bool { return p.Full || p.BundleRoom > 0 }

// resizeAndZero resizes *s to n zeros, reusing its storage if possible.
func resizeAndZero(s *[]int32, n int) []int32 {
	if cap(*s) < n {
		*s = make([]int32, n)
	}
	*s = (*s)[:n]
	clear(*s)
	return *s
}

// placeRequiredReplicas selects replicas for each location that the policy requires. Existing replicas are
// counted, and marked warm, before new ones are added.
func (d *planDraft) placeRequiredReplicas() {
	list := d.requirements
	for i := range list {
		req := &list[i]
		have := 0
		for _, s := range d.replicas {
			if !req.matches(s.eligibleNode) {
				continue
			}
			if req.isHard() || s.warm || have < req.replicas {
				s.warm = s.warm || !req.isHard()
				have++
			}
		}

		for ; have < req.replicas; have++ {
			reserve := 0
			if !req.isHard() {
				reserve = d.replicasReservedForHardRules(req, list[i:])
			}
			s := d.placeOnBestNode(req.matches, req.reason, req.rule, reserve)
			if s == nil {
				d.reportUnmetRequirement(req, have)
				break
			}
			s.warm, s.requirementIndex = !req.isHard(), req.manifestIndex
		}
	}
}

// replicasReservedForHardRules returns how many replicas must be held back under max for unsatisfied hard requirements
// that a replica placed for req might not satisfy.
func (d *planDraft) replicasReservedForHardRules(req *replicaRequirement, rest []replicaRequirement) (n int) {
	if d.policy.Max == 0 {
		return 0
	}
	for i := range rest {
		pin := &rest[i]
		needsOwnReplica := pin.isHard() && pin.eligibleCount > 0 && !d.requirementCovers(pin, req)
		if needsOwnReplica && !slices.ContainsFunc(d.replicas, func(s *replica) bool { return pin.matches(s.eligibleNode) }) {
			n++
		}
	}
	return n
}

// requirementCovers reports whether every eligible node that satisfies inner also satisfies outer.
func (d *planDraft) requirementCovers(outer, inner *replicaRequirement) bool {
	for i := range d.nodes {
		if s := &d.nodes[i]; inner.matches(s) && !outer.matches(s) {
			return false
		}
	}
	return true
}

// placeOnDemandReplicas adds the on-demand replicas in order, as far as survive and max permit.
func (d *planDraft) placeOnDemandReplicas(list []perigee.Optional) {
	for _, o := range list {
		at, found := slices.BinarySearchFunc(d.nodes, o.Node, func(s eligibleNode, id perigee.NodeID) int { return cmp.Compare(s.ID, id) })
		switch {
		case !found || d.displacesReplicaForCallees(&d.nodes[at]):
			d.skippedOnDemandReplica = true
		case d.nodes[at].selected:
			for _, h := range d.replicas {
				if h.ID == o.Node {
					h.latencyGain = o.Gain
				}
			}
		default:
			if h := d.placeOnNode(&d.nodes[at], ReasonForDemand, "", d.missingFailureDomains(&d.nodes[at])); h != nil {
				h.requirementIndex, h.latencyGain, h.warm = selectedByAutoscaling, o.Gain, true
			}
		}
	}
}

// missingFailureDomains returns how many more replicas the survive setting would require after adding the given node.
func (d *planDraft) missingFailureDomains(with *eligibleNode) int {
	places, taken := d.failureDomains()
	if places == nil {
		return 0
	}
	have := countNonZero(*places)
	if (*places)[taken(with)] == 0 {
		have++
	}
	return max(0, BaseReplicas-have)
}

// placeMinimumReplicas adds replicas until there are BaseReplicas of them and the survive setting is satisfied.
func (d *planDraft) placeMinimumReplicas() {
	places, taken := d.failureDomains()
	for places != nil && countNonZero(*places) < BaseReplicas {
		s := d.placeOnBestNode(func(s *eligibleNode) bool { return (*places)[taken(s)] == 0 }, ReasonSurvives, formatSurviveSetting(d.policy.Survive), 0)
		if s == nil {
			d.reportSurviveUnmet(countNonZero(*places))
			break
		}
	}
	for len(d.replicas) < BaseReplicas {
		s := d.placeOnBestNode(nil, ReasonSpread, "", 0)
		if s == nil {
			break
		}
		switch n := len(d.policy.Prefer); {
		case n > 0 && int(s.preferListIndex) < n:
			s.reason, s.rule = ReasonWanted, formatList("prefer", d.policy.Prefer)
		case d.nearTarget != nil:
			s.reason, s.rule = ReasonNear, "near = \""+d.policy.Near+"\""
		}
	}
	if len(d.nodes) == 0 && len(d.policy.Pin) == 0 {
		d.reportNoNodes()
	}
}

// failureDomains returns the replica counts per zone or region, depending on the survive setting, and a function that
// maps a node to its index in them. Both are nil if any two nodes suffice.
func (d *planDraft) failureDomains() (counts *[]int32, of func(*eligibleNode) int32) {
	switch d.policy.Survive {
	case perigee.SurviveZone:
		return &d.replicasPerZone, func(s *eligibleNode) int32 { return s.zone }
	case perigee.SurviveRegion:
		return &d.replicasPerRegion, func(s *eligibleNode) int32 { return s.region }
	}
	return nil, nil
}

func countNonZero(counts []int32) (n int) {
	for _, c := range counts {
		if c > 0 {
			n++
		}
	}
	return n
}

// placeOnBestNode adds a replica on the best unused node for which fits is true; a nil fits accepts any node. It
// returns nil if there is no such node or the plan has reached max minus reserve.
func (d *planDraft) placeOnBestNode(fits func(*eligibleNode) bool, reason Reason, rule string, reserve int) *replica {
	var best *eligibleNode
	var least uint64
	for i := range d.nodes {
		s := &d.nodes[i]
		if s.selected || (fits != nil && !fits(s)) {
			continue
		}
		if rank := d.sortKey(s); best == nil || rank < least || (rank == least && s.winsTieBreak(best)) {
			best, least = s, rank
		}
	}

	if best == nil {
		return nil
	}
	return d.placeOnNode(best, reason, rule, reserve)
}

// placeOnNode adds a replica on the given node, unless the plan has reached max minus reserve.
func (d *planDraft) placeOnNode(best *eligibleNode, reason Reason, rule string, reserve int) *replica {
	if d.policy.Max > 0 && len(d.replicas)+reserve >= d.policy.Max {
		d.reachedMaxReplicas = true
		return nil
	}
	best.selected = true
	h := &replica{eligibleNode: best, requirementIndex: noRequirement, reason: reason, rule: rule}
	d.replicas = append(d.replicas, h)
	d.replicasPerRegion[best.region]++
	d.replicasPerZone[best.zone]++
	return h
}

// sortKey returns a node's sort key; lower is better. It orders by prefer entry, latency to the near target,
// replicas in the zone, and replicas in the region. Avoided nodes come last, and winsTieBreak breaks ties.
func (d *planDraft) sortKey(s *eligibleNode) uint64 {
	var last uint64
	if s.avoided {
		last = 1 << 63
	}
	key := last | uint64(s.preferListIndex)<<48 | uint64(s.nearTargetLatencyBucket)<<40
	if d.oneInstance {
		return key | d.successionKey(s)
	}
	return key | uint64(d.replicasPerZone[s.zone])<<20 | uint64(d.replicasPerRegion[s.region])
}

// winsTieBreak orders nodes by rendezvous score, then by ID.
func (s *eligibleNode) winsTieBreak(other *eligibleNode) bool {
	return s.rendezvousScore > other.rendezvousScore || (s.rendezvousScore == other.rendezvousScore && s.ID < other.ID)
}

// toPlan converts the draft to a Plan.
func (d *planDraft) toPlan() Plan {
	p := Plan{
		Function:    d.fn.Name,
		Replicas:    make([]perigee.NodeID, 0, len(d.replicas)),
		Warm:        make(map[perigee.NodeID]bool, len(d.replicas)),
		Unsatisfied: d.unmetRequirements,
		Relaxed:     d.waivedRequirements,
	}
	if d.oneInstance {
		d.warmOneReplica()
	}
	// A server's standby loads the code without starting an instance, which a container's cannot.
	warmsStandby := !d.oneInstance || manifest.IsServer(&d.fn.Live.Manifest)
	for _, s := range d.replicas {
		if len(d.policy.Warm) == 0 && warmsStandby {
			s.warm = true // without a warm setting, every replica is kept warm
		}
		if s.warm {
			p.Warm[s.ID] = true
		}
		p.Replicas = append(p.Replicas, s.ID)
	}
	slices.Sort(p.Replicas)
	return p
}

// verdicts explains for each node why it is or is not a replica.
func (d *planDraft) verdicts() []Verdict {
	out := make([]Verdict, len(d.allNodes))
	eligible := d.nodes
	for i := range d.allNodes {
		m, v := &d.allNodes[i], &out[i]
		if len(eligible) > 0 && eligible[0].ID == m.ID { // both are sorted by ID
			d.eligibleVerdict(v, &eligible[0])
			eligible = eligible[1:]
		} else {
			*v = d.ineligibleVerdict(m)
		}
	}
	return out
}

func (d *planDraft) eligibleVerdict(v *Verdict, s *eligibleNode) {
	*v = Verdict{Node: s.ID, Region: s.Region, Zone: s.Zone, State: s.State, Chosen: s.selected}
	switch {
	case s.selected:
		h := d.replicas[slices.IndexFunc(d.replicas, func(h *replica) bool { return h.eligibleNode == s })]
		v.Warm, v.Reason, v.Rule, v.Gain = h.warm, h.reason, h.rule, h.latencyGain
	case d.reachedMaxReplicas:
		v.Reason, v.Rule = ReasonOverMax, fmt.Sprintf("max = %d", d.policy.Max)
	default:
		v.Reason = ReasonNotNeeded
	}
}

// ineligibleVerdict explains why a node cannot host the function.
func (d *planDraft) ineligibleVerdict(m *indexedNode) Verdict {
	v := Verdict{Node: m.ID, Region: m.Region, Zone: m.Zone, State: m.State}
	ex := d.rules.excludingRuleFor(d.fn, m.Peer)
	switch {
	case m.revoked:
		v.Reason = ReasonRevoked
	case ex != notExcluded:
		v.Reason, v.Rule = ReasonNotAllowed, d.rules.formatRuleFor(d.fn, m.Peer)
	case m.routable:
		v.Reason = ReasonDiskFull
	case m.State == perigee.NodeAlive || m.State == perigee.NodeSuspect:
		v.Reason = ReasonDraining
	default:
		v.Reason = ReasonDown
	}
	return v
}

// formatWarmSetting formats one warm entry in manifest syntax.
func formatWarmSetting(place string, n int) string {
	return fmt.Sprintf("warm = { %s = %d }", place, n)
}

func formatSurviveSetting(goal string) string { return fmt.Sprintf("survive = %q", goal) }

// latencyBucket maps a round-trip time in milliseconds to a log2 scale, so that measurement jitter does not move
// replicas.
func latencyBucket(d time.Duration) (n int) {
	for d >= time.Millisecond {
		d /= 2
		n++
	}
	return n
}
