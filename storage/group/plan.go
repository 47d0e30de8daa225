package group

import (
	"cmp"
	"hash/fnv"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// unreachableMemberTimeout is how long a member may be unreachable before another node takes its place. It covers a
// reboot.
const unreachableMemberTimeout = time.Minute

// planMembers chooses the members and the leader of a function's Raft group.
func (s *Service) planMembers(key Key, status replica.Status) replica.Target {
	v := s.cfg.View()
	if h := key.LatestPrimary(v); h == nil || IDOf(h) > status.Group { // the group may not last, so it takes no new members
		return replica.Target{WaitForLearner: !s.replicatesAsync(v, key, status)}
	}
	anchor, region, _ := anchorOf(v, key, status.Settings)
	verdict, _ := s.cfg.Clock.Verdict()
	_, moving := s.moves.Load(key)
	return memberPlanner{
		view:             v,
		key:              key,
		anchor:           anchor,
		anchorRegion:     region,
		self:             s.cfg.Self,
		status:           status,
		disks:            s.disksOf(status),
		withoutRoom:      s.nodesWithoutRoom(key, status),
		now:              time.Now(),
		asyncReplication: s.replicatesAsync(v, key, status),
		leaderIsStopping: s.shuttingDown.Load(),
		leaderStays:      s.leaderStays(key, status),
		clockDisputed:    verdict == clustertime.Disputed,
		moving:           moving,
	}.targetMembership()
}

// replicatesAsync reports whether a function's writes are acknowledged by the primary alone. As with the settings of
// buckets, a revision's choice applies once its rollout has succeeded. Objects move between cells by commits that must last,
// so a function with further cells always waits for its replicas.
func (s *Service) replicatesAsync(v *perigee.View, key Key, status replica.Status) bool {
	if key.Cell != 0 || len(activeCells(status.Settings.Cells)) > 0 {
		return false
	}
	fn := v.Desired.Functions[key.Function]
	return fn != nil && cmp.Or(s.Fallback(v, fn), &fn.Live.Manifest).Replication == perigee.ReplicationAsync
}

// memberPlanner chooses the members of a group. It is pure, and uses the distances between regions rather than measured
// latencies, so that every leader reaches the same result and members do not move back and forth.
type memberPlanner struct {
	view             *perigee.View
	key              Key
	anchor           perigee.NodeID // see anchorOf; "" if there is none
	anchorRegion     perigee.Region
	self             perigee.NodeClaims // this node, which leads the group
	status           replica.Status
	disks            map[perigee.NodeID]machine.DiskSpeed // of the members
	withoutRoom      map[perigee.NodeID]NoRoom
	now              time.Time
	asyncReplication bool
	leaderIsStopping bool // the leader is about to stop
	leaderStays      bool // see Service.leaderStays
	clockDisputed    bool // nobody can tell whether the clock of the leader or that of another node is wrong
	moving           bool // a move of the primary is under way
}

// replicaCandidate is a node that may hold a replica.
type replicaCandidate struct {
	perigee.NodeClaims
	isMember              bool
	canLead               bool
	clockDiffers          bool // it leads only as a last resort
	avoided               bool // the code that runs at the primary could not make its calls from this node
	unreachableOrDiskFull bool // a member that is unreachable or out of disk space; kept only if no other node can replace it
}

func (p memberPlanner) targetMembership() replica.Target {
	t := replica.Target{WaitForLearner: !p.asyncReplication}
	candidates := p.candidates(&t)
	fn := p.view.Desired.Functions[p.key.Function]
	if fn == nil || len(candidates) == 0 { // the rules are unknown, or there is nowhere to go
		t.Forbidden = nil
		return t
	}
	if feature.TooNew(fn) {
		return p.handOverOnly(candidates)
	}

	// A removed node can no longer vote, so nothing is gained by keeping it.
	t.Overlap = len(t.Forbidden) > 0 && !slices.ContainsFunc(t.Forbidden, func(id perigee.NodeID) bool { return p.view.Desired.Revoked[id] })
	size := min(len(candidates), groupSize(p.asyncReplication))
	chosen := []replicaCandidate{p.preferredPrimary(candidates)}
	for len(chosen) < size {
		chosen = append(chosen, p.nearestUnchosen(candidates, chosen, fn.Policy().Survive))
	}
	t.Leader = p.chooseLeader(chosen)
	for _, c := range chosen {
		if size == 3 || c.ID == t.Leader {
			t.Voters = append(t.Voters, c.ID)
		} else {
			t.Learners = append(t.Learners, c.ID)
		}
	}
	return t
}

// groupSize returns the number of members that a group has if there are enough nodes.
func groupSize(async bool) int {
	if async {
		return 2
	}
	return 3
}

// isFull reports whether a node has no room for this group's data.
func (p memberPlanner) isFull(peer *perigee.Peer) bool {
	_, refused := p.withoutRoom[peer.ID]
	return peer.Full || refused
}

// handOverOnly is the target of a leader whose release is too old for the function. It may misread the placement, so it
// neither adds nor removes a member, and only passes the leadership to one that can decide.
func (p memberPlanner) handOverOnly(candidates []replicaCandidate) replica.Target {
	t := replica.Target{WaitForLearner: !p.asyncReplication}
	i := slices.IndexFunc(candidates, func(c replicaCandidate) bool { return c.isMember && c.canLead })
	if i < 0 {
		return t
	}

	t.Leader = candidates[i].ID
	for j := range p.status.Members {
		switch m := &p.status.Members[j]; {
		case p.status.Member(m.Node) != m: // a lost replica whose replacement is on the same node
		case m.Node == t.Leader, m.Voter && p.status.Voters() > 1:
			t.Voters = append(t.Voters, m.Node)
		default:
			t.Learners = append(t.Learners, m.Node)
		}
	}
	return t
}

// isAvailable reports whether a node can take on a replica or a leadership now.
func isAvailable(v *perigee.View, p *perigee.Peer) bool {
	if p == nil || p.State != perigee.NodeAlive {
		return false
	}

	acceptsData := !p.Draining && !p.Full && p.Twin == ""
	return acceptsData && !v.Desired.Revoked[p.ID]
}

// candidates returns the allowed members and the other available nodes. It notes forbidden and full members in t.
func (p memberPlanner) candidates(t *replica.Target) (list []replicaCandidate) {
	for i := range p.status.Members {
		m := &p.status.Members[i]
		if p.status.Member(m.Node) != m {
			continue // a lost replica whose replacement is on the same node
		}

		peer := p.view.Observed.Nodes[m.Node]
		c := p.memberCandidate(m, peer)
		if peer != nil && p.isFull(peer) {
			t.Full = append(t.Full, m.Node)
		}

		if _, ok := mayStoreOn(p.view, p.key, m.Node); !ok || p.view.Desired.Revoked[m.Node] {
			t.Forbidden = append(t.Forbidden, m.Node)
			continue
		}

		// A member that may keep its replica for now, but not store a new one, works until it has been replaced; see mayKeep.
		if _, stays := p.key.MayStore(p.view, c.NodeClaims); stays || peer == nil {
			list = append(list, c)
		}
	}

	for _, peer := range p.view.Observed.Nodes {
		if p.status.Member(peer.ID) != nil || !isAvailable(p.view, peer) {
			continue
		}
		if _, ok := p.key.MayStore(p.view, peer.NodeClaims); ok && !p.isFull(peer) {
			list = append(list, replicaCandidate{NodeClaims: peer.NodeClaims, canLead: true})
		}
	}

	level := feature.NeededBy(p.view.Desired.Functions[p.key.Function])
	for i := range list {
		peer := p.view.Observed.Nodes[list[i].ID]
		list[i].clockDiffers = clockDiffers(peer)

		if feature.IsBelow(peer, level) { // the primary runs the triggers
			list[i].canLead = false
		}
	}
	p.markAvoided(list)
	p.markUnableToRun(list)
	return list
}

// markUnableToRun keeps the primary of a single instance on V8 away from the nodes that cannot run it. They can still vote.
func (p memberPlanner) markUnableToRun(list []replicaCandidate) {
	fn := p.view.Desired.Functions[p.key.Function]
	isSingleOnV8 := fn != nil && fn.Live.Manifest.Isolation == "single" && fn.Live.Manifest.RunsOnV8()
	if !isSingleOnV8 || p.key.Cell != 0 {
		return
	}

	for i := range list {
		peer := p.view.Observed.Nodes[list[i].ID]
		hasStatus := peer != nil && peer.Version != ""
		if _, ok := placement.CanRun(&fn.Live.Manifest, peer); !ok && hasStatus {
			list[i].canLead, list[i].avoided = false, true
		}
	}
}

// memberCandidate describes a present member. peer is nil if gossip has not reported its node.
func (p memberPlanner) memberCandidate(m *replica.Member, peer *perigee.Peer) replicaCandidate {
	c := replicaCandidate{
		NodeClaims:            perigee.NodeClaims{ID: m.Node},
		isMember:              true,
		unreachableOrDiskFull: !m.SilentSince.IsZero() && p.now.Sub(m.SilentSince) > unreachableMemberTimeout,
	}
	if peer != nil {
		c.NodeClaims = peer.NodeClaims
		c.unreachableOrDiskFull = c.unreachableOrDiskFull || p.isFull(peer)
		c.canLead = isAvailable(p.view, peer) && !p.isFull(peer) && m.SilentSince.IsZero() && !m.Leaving
	}

	if m.Node == p.self.ID {
		fullOrDraining := peer != nil && (peer.Full || peer.Draining)
		c.NodeClaims = p.self
		c.canLead = !p.leaderIsStopping && !fullOrDraining
	}
	return c
}

// markAvoided sets replicaCandidate.avoided. An operator's choice stands.
func (p memberPlanner) markAvoided(list []replicaCandidate) {
	fn := p.view.Desired.Functions[p.key.Function]
	if fn == nil || !fn.Live.Manifest.RunsAtPrimary() {
		return
	}
	var nodes []perigee.NodeID
	for _, c := range list {
		if !c.unreachableOrDiskFull {
			nodes = append(nodes, c.ID)
		}
	}
	avoided := placement.AvoidedForCallees(fn, p.view, nodes, p.self.ID)
	if p.status.Settings.Chooser == store.ChosenByOperator {
		delete(avoided, perigee.NodeID(p.status.Settings.Primary))
	}
	for i := range list {
		list[i].avoided = avoided[list[i].ID] != ""
	}
}

// preferredPrimary returns the node around which the members are chosen: a cell's anchor, the preferred primary, or else
// the present one.
func (p memberPlanner) preferredPrimary(candidates []replicaCandidate) replicaCandidate {
	if c, ok := p.nearAnchor(candidates); ok {
		return c
	}
	for _, id := range []perigee.NodeID{perigee.NodeID(p.status.Settings.Primary), p.self.ID} {
		if i := slices.IndexFunc(candidates, func(c replicaCandidate) bool { return c.ID == id && !c.unreachableOrDiskFull && !c.avoided }); i >= 0 {
			return candidates[i]
		}
	}
	return slices.MinFunc(candidates, func(a, b replicaCandidate) int {
		return cmp.Or(compareBool(!a.canLead, !b.canLead), compareBool(a.avoided, b.avoided), compareBool(!a.isMember, !b.isMember), p.compareDistance(p.self, a, b))
	})
}

// nearestUnchosen returns the best candidate that is not chosen yet. It is close to the first chosen one, but outside
// the failure domains of all of them if survive asks for that. An asynchronous standby costs no latency, so it prefers
// another region.
func (p memberPlanner) nearestUnchosen(candidates, chosen []replicaCandidate, survive string) replicaCandidate {
	sharing := func(c replicaCandidate, domain string) (n int) {
		for _, other := range chosen {
			if other.Region != c.Region {
				continue
			}
			if domain == perigee.SurviveRegion || (domain == perigee.SurviveZone && other.Zone == c.Zone) {
				n++
			}
		}
		return n
	}

	if p.asyncReplication {
		survive = perigee.SurviveRegion
	}
	rest := slices.DeleteFunc(slices.Clone(candidates), func(c replicaCandidate) bool {
		return slices.ContainsFunc(chosen, func(other replicaCandidate) bool { return other.ID == c.ID })
	})

	anchor := chosen[0].NodeClaims
	return slices.MinFunc(rest, func(a, b replicaCandidate) int {
		return cmp.Or(
			compareBool(a.unreachableOrDiskFull, b.unreachableOrDiskFull),
			compareBool(a.Region != "" || !a.isMember, b.Region != "" || !b.isMember), // a member that gossip has not reported yet stays
			cmp.Compare(sharing(a, survive), sharing(b, survive)),
			compareBool(a.avoided, b.avoided),
			cmp.Compare(estimateRTT(p.view, anchor.Region, a.Region), estimateRTT(p.view, anchor.Region, b.Region)),
			compareBool(!a.isMember, !b.isMember),
			cmp.Compare(sharing(a, perigee.SurviveZone), sharing(b, perigee.SurviveZone)),
			p.compareDistance(anchor, a, b))
	})
}

// compareDistance orders two candidates by their distance from a node. Ties are broken differently for each function,
// which spreads the functions over the nodes.
func (p memberPlanner) compareDistance(from perigee.NodeClaims, a, b replicaCandidate) int {
	spread := func(c replicaCandidate) uint32 {
		h := fnv.New32a()
		h.Write([]byte(string(c.ID) + "\x00" + p.key.String()))
		return h.Sum32()
	}
	return cmp.Or(cmp.Compare(estimateRTT(p.view, from.Region, a.Region), estimateRTT(p.view, from.Region, b.Region)), cmp.Compare(spread(a), spread(b)), cmp.Compare(a.ID, b.ID))
}

// chooseLeader returns the preferred primary if that node can lead. Otherwise it keeps the current leader if possible.
func (p memberPlanner) chooseLeader(chosen []replicaCandidate) perigee.NodeID {
	isSelf := func(c replicaCandidate) bool { return c.ID == p.self.ID }
	isReady := func(c replicaCandidate) bool { return c.canLead && !lacksCode(p.view, p.key.Function, p.self.ID, c.ID) }
	canStay := func(c replicaCandidate) bool { return c.canLead && isSelf(c) }
	chosen = p.withoutWrongClocks(chosen)
	chosen = p.withoutSlowDisks(chosen)
	standIn := p.nearerStandIn(chosen, isReady)

	// The first rule that any candidate meets decides. chosen[0] is the preferred primary.
	for _, suitable := range []func(replicaCandidate) bool{
		func(c replicaCandidate) bool { return canStay(c) && p.leaderStays && !c.avoided },
		func(c replicaCandidate) bool { return c.ID == standIn },
		func(c replicaCandidate) bool { return isReady(c) && c.ID == chosen[0].ID },
		func(c replicaCandidate) bool { return isReady(c) && !c.avoided && p.isCloserToAnchor(c, chosen[0]) },
		func(c replicaCandidate) bool { return canStay(c) && !c.avoided },
		func(c replicaCandidate) bool { return isReady(c) && !c.avoided },
		canStay,
		isReady,
		func(c replicaCandidate) bool { return c.canLead },
		isSelf,
	} {
		if i := slices.IndexFunc(chosen, suitable); i >= 0 {
			return chosen[i].ID
		}
	}
	return chosen[0].ID
}

// withoutWrongClocks clears canLead of the nodes whose clock may be wrong, unless no other node can lead. If the clocks have
// no majority, the present leader stays until an operator moves it.
func (p memberPlanner) withoutWrongClocks(chosen []replicaCandidate) []replicaCandidate {
	return restrictLeaders(chosen, func(c replicaCandidate) bool {
		if p.clockDisputed {
			return c.ID == p.self.ID || p.moving
		}
		return !c.clockDiffers
	})
}

// restrictLeaders clears canLead of the unsuitable candidates, unless no other one can lead.
func restrictLeaders(chosen []replicaCandidate, suitable func(replicaCandidate) bool) []replicaCandidate {
	rest := slices.Clone(chosen)
	for i, c := range rest {
		rest[i].canLead = c.canLead && suitable(c)
	}

	if slices.ContainsFunc(rest, func(c replicaCandidate) bool { return c.canLead }) {
		return rest
	}
	return chosen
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
