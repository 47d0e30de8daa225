package state

import (
	"cmp"
	"hash/fnv"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/replica"
)

// replaceAfter is how long a member may be unreachable before another node takes its place. It covers a reboot.
const replaceAfter = time.Minute

// plan implements replica.Config.Plan.
func (s *Service) plan(function string, status replica.Status) replica.Target {
	v := s.cfg.View()
	return planner{
		view: v, function: function, self: s.cfg.Self, status: status, now: time.Now(),
		async: s.isAsync(v, function, status), leaving: s.leaving.Load(),
	}.target()
}

// isAsync reports whether a function's writes are acknowledged by the primary alone. As with the settings of buckets, a
// revision's choice applies once its rollout has succeeded.
func (s *Service) isAsync(v *perigee.View, function string, status replica.Status) bool {
	if fn := v.Desired.Functions[function]; fn != nil {
		if mode := cmp.Or(s.fallback(v, fn), &fn.Live.Manifest).Replication; mode != "" {
			return mode == perigee.ReplicationAsync
		}
	}
	return status.Settings.Async
}

// planner chooses the members of a group. It is pure, and uses the distances between regions rather than measured
// latencies, so that every leader reaches the same result and members do not move back and forth.
type planner struct {
	view     *perigee.View
	function string
	self     perigee.NodeClaims // the leader
	status   replica.Status
	now      time.Time
	async    bool
	leaving  bool // the leader is about to stop
}

// candidate is a node that may hold a replica.
type candidate struct {
	perigee.NodeClaims
	member  bool
	canLead bool
	failed  bool // a member that stays only if no other node can replace it
}

func (p planner) target() replica.Target {
	t := replica.Target{WaitForLearner: !p.async}
	candidates := p.candidates(&t)
	fn := p.view.Desired.Functions[p.function]
	if fn == nil || len(candidates) == 0 { // the rules are unknown, or there is nowhere to go
		t.Forbidden = nil
		return t
	}
	size := min(len(candidates), 3)
	if p.async {
		size = min(size, 2)
	}
	chosen := []candidate{p.anchor(candidates)}
	for len(chosen) < size {
		chosen = append(chosen, p.nearest(candidates, chosen, fn.Policy().Survive))
	}
	t.Leader = p.leader(chosen)
	for _, c := range chosen {
		if size == 3 || c.ID == t.Leader {
			t.Voters = append(t.Voters, c.ID)
		} else {
			t.Learners = append(t.Learners, c.ID)
		}
	}
	return t
}

// isAvailable reports whether a node can take on a replica or a leadership now.
func isAvailable(v *perigee.View, p *perigee.Peer) bool {
	return p != nil && p.State == perigee.NodeAlive && !p.Draining && !p.Full && p.Twin == "" && !v.Desired.Revoked[p.ID] && !runsEarlierRelease(v, p.ID)
}

// candidates returns the allowed members and the other available nodes. It notes forbidden and full members in t.
func (p planner) candidates(t *replica.Target) (list []candidate) {
	for i := range p.status.Members {
		m := &p.status.Members[i]
		if p.status.Member(m.Node) != m {
			continue // a lost replica whose replacement is on the same node
		}
		peer := p.view.Observed.Nodes[m.Node]
		c := candidate{NodeClaims: perigee.NodeClaims{ID: m.Node}, member: true, failed: !m.SilentSince.IsZero() && p.now.Sub(m.SilentSince) > replaceAfter}
		if peer != nil {
			c.NodeClaims, c.failed = peer.NodeClaims, c.failed || peer.Full
			c.canLead = isAvailable(p.view, peer) && m.SilentSince.IsZero() && !m.Leaving
			if peer.Full {
				t.Full = append(t.Full, m.Node)
			}
		}
		if m.Node == p.self.ID {
			c.NodeClaims, c.canLead = p.self, !p.leaving && (peer == nil || !peer.Full && !peer.Draining)
		}
		if _, ok := mayStoreOn(p.view, p.function, m.Node); !ok || p.view.Desired.Revoked[m.Node] {
			t.Forbidden = append(t.Forbidden, m.Node)
		} else {
			list = append(list, c)
		}
	}
	for _, peer := range p.view.Observed.Nodes {
		if p.status.Member(peer.ID) != nil || !isAvailable(p.view, peer) {
			continue
		}
		if _, ok := mayStore(p.view, p.function, peer.NodeClaims); ok {
			list = append(list, candidate{NodeClaims: peer.NodeClaims, canLead: true})
		}
	}
	return list
}

// anchor returns the node around which the members are chosen: the preferred primary, or else the present one.
func (p planner) anchor(candidates []candidate) candidate {
	for _, id := range []perigee.NodeID{perigee.NodeID(p.status.Settings.Primary), p.self.ID} {
		if i := slices.IndexFunc(candidates, func(c candidate) bool { return c.ID == id && !c.failed }); i >= 0 {
			return candidates[i]
		}
	}
	return slices.MinFunc(candidates, func(a, b candidate) int {
		return cmp.Or(compareBool(!a.canLead, !b.canLead), compareBool(!a.member, !b.member), p.compareDistance(p.self, a, b))
	})
}

// nearest returns the best candidate that is not chosen yet. It is close to the first chosen one, but outside the failure
// domains of all of them if survive asks for that. An asynchronous standby costs no latency, so it prefers another region.
func (p planner) nearest(candidates, chosen []candidate, survive string) candidate {
	sharing := func(c candidate, domain string) (n int) {
		for _, other := range chosen {
			if other.Region == c.Region && (domain == perigee.SurviveRegion || domain == perigee.SurviveZone && other.Zone == c.Zone) {
				n++
			}
		}
		return n
	}
	if p.async {
		survive = perigee.SurviveRegion
	}
	rest := slices.DeleteFunc(slices.Clone(candidates), func(c candidate) bool {
		return slices.ContainsFunc(chosen, func(other candidate) bool { return other.ID == c.ID })
	})
	anchor := chosen[0].NodeClaims
	return slices.MinFunc(rest, func(a, b candidate) int {
		return cmp.Or(
			compareBool(a.failed, b.failed),
			compareBool(a.Region != "" || !a.member, b.Region != "" || !b.member), // a member that gossip has not reported yet stays
			cmp.Compare(sharing(a, survive), sharing(b, survive)),
			cmp.Compare(estimateRTT(p.view, anchor.Region, a.Region), estimateRTT(p.view, anchor.Region, b.Region)),
			compareBool(!a.member, !b.member),
			cmp.Compare(sharing(a, perigee.SurviveZone), sharing(b, perigee.SurviveZone)),
			p.compareDistance(anchor, a, b))
	})
}

// compareDistance orders two candidates by their distance from a node. Ties are broken differently for each function,
// which spreads the functions over the nodes.
func (p planner) compareDistance(from perigee.NodeClaims, a, b candidate) int {
	spread := func(c candidate) uint32 {
		h := fnv.New32a()
		h.Write([]byte(string(c.ID) + "\x00" + p.function))
		return h.Sum32()
	}
	return cmp.Or(cmp.Compare(estimateRTT(p.view, from.Region, a.Region), estimateRTT(p.view, from.Region, b.Region)), cmp.Compare(spread(a), spread(b)), cmp.Compare(a.ID, b.ID))
}

// leader returns the anchor if it can lead. Otherwise the leadership changes only if it has to.
func (p planner) leader(chosen []candidate) perigee.NodeID {
	isSelf := func(c candidate) bool { return c.ID == p.self.ID }
	for _, suitable := range []func(candidate) bool{
		func(c candidate) bool { return c.canLead && c.ID == chosen[0].ID },
		func(c candidate) bool { return c.canLead && isSelf(c) },
		func(c candidate) bool { return c.canLead },
		isSelf,
	} {
		if i := slices.IndexFunc(chosen, suitable); i >= 0 {
			return chosen[i].ID
		}
	}
	return chosen[0].ID
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// estimateRTT returns the round-trip time between two regions. Unknown regions count as far apart.
func estimateRTT(v *perigee.View, a, b perigee.Region) time.Duration {
	if a == b {
		return time.Millisecond
	}
	from, okFrom := v.Desired.Regions.Lookup(a)
	to, okTo := v.Desired.Regions.Lookup(b)
	if !okFrom || !okTo {
		return 300 * time.Millisecond
	}
	return from.Point.EstimateRTT(to.Point)
}
