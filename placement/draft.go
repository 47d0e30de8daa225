package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// draft is a function's placement plan under construction.
type draft struct {
	*Planner
	*policyNodes
	fn     *perigee.Function
	target *nearTarget

	requirements []requirement // from the policy, recounted if a node's disk is full
	nodes        []eligibleNode
	replicas     []*replica // in order of selection
	inRegion     []int32    // replica count, indexed by member.region
	inZone       []int32    // replica count, indexed by member.zone
	capped       bool       // the max setting prevented adding a replica
	missed       bool       // an on-demand replica's node was not eligible

	unsatisfied []string
	relaxed     []string
}

// eligibleNode is a routable node that the policy allows, with its ranking keys. It is kept small because there is one
// per function and node.
type eligibleNode struct {
	*member
	score        uint64
	index        int32 // position in policyNodes.open
	region, zone int32 // copied from member for speed
	tier         int32 // index of the first matching prefer entry, or len(prefer) if none matches
	near         int8  // latency to the near target on a log2 scale; 0 if under 1 ms or there is no target
	taken        bool
}

// replica is an eligible node that was selected for the plan.
type replica struct {
	*eligibleNode
	warm   bool
	ask    int16 // index of the requirement it was selected for, or anyNode or oneNode
	reason Reason
	rule   string
	gain   uint32 // latency saved by an on-demand replica
}

// Values of replica.ask for replicas that were not selected for a requirement.
const (
	anyNode = -1 - iota // selected as the best available node
	oneNode             // selected by name as an on-demand replica
)

// scratch holds buffers and caches that successive drafts reuse.
type scratch struct {
	nodes            []eligibleNode
	inRegion, inZone []int32
	evaluated        map[string]*policyNodes    // by policy
	policies         map[string]*compiledPolicy // by policy
}

func newDraft(pl *Planner, fn *perigee.Function, at *scratch) *draft {
	d := &draft{
		Planner: pl, fn: fn, policyNodes: pl.nodesForPolicy(fn.Policy(), at), target: pl.target(fn),
		inRegion: cleared(&at.inRegion, pl.regionCount), inZone: cleared(&at.inZone, pl.zoneCount),
	}
	d.nodes = at.nodes[:0]
	hash := hashName(fn.Name)
	for i := range d.policyNodes.open {
		s := d.policyNodes.open[i]
		if lacksDiskSpace(s.member, fn) {
			continue
		}
		s.score = s.member.score(hash)
		if d.target != nil {
			s.near = int8(d.target.bucket(s.member))
		}
		d.nodes = append(d.nodes, s)
	}
	at.nodes = d.nodes
	d.requirements = d.policyNodes.requirements
	if d.limitedByDisk() {
		d.requirements = recount(d.requirements, d.nodes)
	}
	return d
}

// limitedByDisk reports whether a full disk excludes an otherwise eligible node.
func (d *draft) limitedByDisk() bool { return len(d.nodes) < len(d.policyNodes.open) }

// lacksDiskSpace reports whether a node's disk is full and it does not already have the live revision.
func lacksDiskSpace(m *member, fn *perigee.Function) bool {
	return m.Full && fn.Live != nil && m.Revisions[fn.Live.ID] == perigee.Absent
}

// cleared resizes *s to n zeros, reusing its storage if possible.
func cleared(s *[]int32, n int) []int32 {
	if cap(*s) < n {
		*s = make([]int32, n)
	}
	*s = (*s)[:n]
	clear(*s)
	return *s
}

// placeRequired selects replicas for each location that the policy requires. Existing replicas are counted, and marked
// warm, before new ones are added.
func (d *draft) placeRequired() {
	list := d.requirements
	for i := range list {
		dm := &list[i]
		have := 0
		for _, s := range d.replicas {
			if dm.has(s.eligibleNode) && (dm.hard() || s.warm || have < dm.n) {
				s.warm = s.warm || !dm.hard()
				have++
			}
		}
		for ; have < dm.n; have++ {
			reserve := 0
			if !dm.hard() {
				reserve = d.reserve(dm, list[i:])
			}
			s := d.placeBest(dm.has, dm.reason, dm.rule, reserve)
			if s == nil {
				d.reportUnmet(dm, have)
				break
			}
			s.warm, s.ask = !dm.hard(), dm.ask
		}
	}
}

// reserve returns how many replicas must be held back under max for unsatisfied hard requirements that a replica for dm
// might not satisfy.
func (d *draft) reserve(dm *requirement, rest []requirement) (n int) {
	if d.policy.Max == 0 {
		return 0
	}
	for i := range rest {
		pin := &rest[i]
		if pin.hard() && pin.open > 0 && !d.covers(pin, dm) && !slices.ContainsFunc(d.replicas, func(s *replica) bool { return pin.has(s.eligibleNode) }) {
			n++
		}
	}
	return n
}

// covers reports whether every eligible node that satisfies inner also satisfies outer.
func (d *draft) covers(outer, inner *requirement) bool {
	for i := range d.nodes {
		if s := &d.nodes[i]; inner.has(s) && !outer.has(s) {
			return false
		}
	}
	return true
}

// placeOnDemand adds the on-demand replicas in order, as far as survive and max permit.
func (d *draft) placeOnDemand(list []perigee.Optional) {
	for _, o := range list {
		at, found := slices.BinarySearchFunc(d.nodes, o.Node, func(s eligibleNode, id perigee.NodeID) int { return cmp.Compare(s.ID, id) })
		switch {
		case !found:
			d.missed = true
		case d.nodes[at].taken:
			for _, h := range d.replicas {
				if h.ID == o.Node {
					h.gain = o.Gain
				}
			}
		default:
			if h := d.placeOn(&d.nodes[at], ReasonForDemand, "", d.surviveShortfall(&d.nodes[at])); h != nil {
				h.ask, h.gain, h.warm = oneNode, o.Gain, true
			}
		}
	}
}

// surviveShortfall returns how many more replicas the survive setting would require after adding the given node.
func (d *draft) surviveShortfall(with *eligibleNode) int {
	places, taken := d.failureDomains()
	if places == nil {
		return 0
	}
	have := distinct(*places)
	if (*places)[taken(with)] == 0 {
		have++
	}
	return max(0, BaseHolders-have)
}

// placeMinimum adds replicas until there are BaseHolders of them and the survive setting is satisfied.
func (d *draft) placeMinimum() {
	places, taken := d.failureDomains()
	for places != nil && distinct(*places) < BaseHolders {
		s := d.placeBest(func(s *eligibleNode) bool { return (*places)[taken(s)] == 0 }, ReasonSurvives, formatSurvive(d.policy.Survive), 0)
		if s == nil {
			d.reportSurviveUnmet(distinct(*places))
			break
		}
	}
	for len(d.replicas) < BaseHolders {
		s := d.placeBest(nil, ReasonSpread, "", 0)
		if s == nil {
			break
		}
		switch n := len(d.policy.Prefer); {
		case n > 0 && int(s.tier) < n:
			s.reason, s.rule = ReasonWanted, formatList("prefer", d.policy.Prefer)
		case d.target != nil:
			s.reason, s.rule = ReasonNear, "near = \""+d.policy.Near+"\""
		}
	}
	if len(d.nodes) == 0 && len(d.policy.Pin) == 0 {
		d.reportNoNodes()
	}
}

// failureDomains returns the replica counts per zone or region, depending on the survive setting, and a function that
// maps a node to its index in them. Both are nil if any two nodes suffice.
func (d *draft) failureDomains() (counts *[]int32, of func(*eligibleNode) int32) {
	switch d.policy.Survive {
	case perigee.SurviveZone:
		return &d.inZone, func(s *eligibleNode) int32 { return s.zone }
	case perigee.SurviveRegion:
		return &d.inRegion, func(s *eligibleNode) int32 { return s.region }
	}
	return nil, nil
}

func distinct(counts []int32) (n int) {
	for _, c := range counts {
		if c > 0 {
			n++
		}
	}
	return n
}

// placeBest adds a replica on the best unused node for which fits is true; a nil fits accepts any node. It returns nil
// if there is no such node or the plan has reached max minus reserve.
func (d *draft) placeBest(fits func(*eligibleNode) bool, reason Reason, rule string, reserve int) *replica {
	var best *eligibleNode
	var least uint64
	for i := range d.nodes {
		s := &d.nodes[i]
		if s.taken || fits != nil && !fits(s) {
			continue
		}
		if rank := d.rank(s); best == nil || rank < least || rank == least && s.precedes(best) {
			best, least = s, rank
		}
	}
	if best == nil {
		return nil
	}
	return d.placeOn(best, reason, rule, reserve)
}

// placeOn adds a replica on the given node, unless the plan has reached max minus reserve.
func (d *draft) placeOn(best *eligibleNode, reason Reason, rule string, reserve int) *replica {
	if d.policy.Max > 0 && len(d.replicas)+reserve >= d.policy.Max {
		d.capped = true
		return nil
	}
	best.taken = true
	h := &replica{eligibleNode: best, ask: anyNode, reason: reason, rule: rule}
	d.replicas = append(d.replicas, h)
	d.inRegion[best.region]++
	d.inZone[best.zone]++
	return h
}

// rank returns a node's sort key; lower is better. It orders by prefer entry, latency to the near target, replicas in
// the zone, and replicas in the region. precedes breaks ties.
func (d *draft) rank(s *eligibleNode) uint64 {
	return uint64(s.tier)<<48 | uint64(s.near)<<40 | uint64(d.inZone[s.zone])<<20 | uint64(d.inRegion[s.region])
}

// precedes orders nodes by rendezvous score, then by ID.
func (s *eligibleNode) precedes(other *eligibleNode) bool {
	return s.score > other.score || s.score == other.score && s.ID < other.ID
}

// plan converts the draft to a Plan.
func (d *draft) plan() Plan {
	p := Plan{
		Function:    d.fn.Name,
		Holders:     make([]perigee.NodeID, 0, len(d.replicas)),
		Warm:        make(map[perigee.NodeID]bool, len(d.replicas)),
		Unsatisfied: d.unsatisfied,
		Relaxed:     d.relaxed,
	}
	for _, s := range d.replicas {
		if len(d.policy.Warm) == 0 {
			s.warm = true // without a warm setting, every replica is kept warm
		}
		if s.warm {
			p.Warm[s.ID] = true
		}
		p.Holders = append(p.Holders, s.ID)
	}
	slices.Sort(p.Holders)
	return p
}

// verdicts explains for each node why it is or is not a replica.
func (d *draft) verdicts() []Verdict {
	out := make([]Verdict, len(d.members))
	seats := d.nodes
	for i := range d.members {
		m, v := &d.members[i], &out[i]
		if len(seats) > 0 && seats[0].ID == m.ID { // both are sorted by ID
			d.eligibleVerdict(v, &seats[0])
			seats = seats[1:]
		} else {
			*v = d.ineligibleVerdict(m)
		}
	}
	return out
}

func (d *draft) eligibleVerdict(v *Verdict, s *eligibleNode) {
	*v = Verdict{Node: s.ID, Region: s.Region, Zone: s.Zone, State: s.State, Chosen: s.taken}
	switch {
	case s.taken:
		h := d.replicas[slices.IndexFunc(d.replicas, func(h *replica) bool { return h.eligibleNode == s })]
		v.Warm, v.Reason, v.Rule, v.Gain = h.warm, h.reason, h.rule, h.gain
	case d.capped:
		v.Reason, v.Rule = ReasonOverMax, fmt.Sprintf("max = %d", d.policy.Max)
	default:
		v.Reason = ReasonNotNeeded
	}
}

// ineligibleVerdict explains why a node cannot host the function.
func (d *draft) ineligibleVerdict(m *member) Verdict {
	v := Verdict{Node: m.ID, Region: m.Region, Zone: m.Zone, State: m.State}
	ex := d.rules.excludes(m.NodeClaims)
	switch {
	case m.revoked:
		v.Reason = ReasonRevoked
	case ex != nothing:
		v.Reason, v.Rule = ReasonNotAllowed, d.rules.text(ex)
	case m.routable:
		v.Reason = ReasonDiskFull
	case m.State == perigee.NodeAlive || m.State == perigee.NodeSuspect:
		v.Reason = ReasonDraining
	default:
		v.Reason = ReasonDown
	}
	return v
}

// formatWarm formats one warm entry in manifest syntax.
func formatWarm(place string, n int) string { return fmt.Sprintf("warm = { %s = %d }", place, n) }

func formatSurvive(goal string) string { return fmt.Sprintf("survive = %q", goal) }

// latencyBucket maps a round-trip time in milliseconds to a log2 scale, so that measurement jitter does not move
// replicas.
func latencyBucket(d time.Duration) (n int) {
	for d >= time.Millisecond {
		d /= 2
		n++
	}
	return n
}
