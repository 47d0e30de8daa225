package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/perigee-edge/perigee"
)

// Target is the membership that a group should reach. Without Voters, the membership stays as it is.
type Target struct {
	Leader   perigee.NodeID   // one of Voters
	Voters   []perigee.NodeID // in the order in which they should take over
	Learners []perigee.NodeID

	// Forbidden lists nodes that must not receive new data. Writes wait until they are removed.
	Forbidden []perigee.NodeID
	// Overlap lets forbidden members stay for up to maxOverlap, while their replacements are copied.
	Overlap bool
	// Full lists nodes that get no entries while the group can do without them.
	Full []perigee.NodeID
	// WaitForLearner makes a sole voter acknowledge a write only when a learner has it too, unless none keeps up.
	WaitForLearner bool
}

const (
	joinTimeout    = 10 * time.Second
	joinRetryDelay = 500 * time.Millisecond
	// emptyLifetime is how long an empty replica waits for a leader. The node that invited it may be gone.
	emptyLifetime = time.Minute
	// maxOverlap is how long writes wait for the replacements of forbidden members. It is well below the time after which
	// a request gives up.
	maxOverlap = 3 * time.Second
)

// A node joins as a learner and becomes a voter when it has caught up. Voters are exchanged in one joint change, which
// only turns voters into learners and back. A learner is removed by a later change: a replica deletes itself then, and by
// that time a majority knows that its vote is no longer needed.

// reconfigure takes the next step towards the target.
func (g *Group) reconfigure() {
	config := g.state.Config
	if g.changing || g.node.BasicStatus().LeadTransferee != raft.None { // an earlier step is still in progress
		return
	}

	if config.isJoint() {
		if slices.Contains(config.Voters, g.id) {
			g.proposeChange(&pb.ConfChangeV2{}) // leaves the joint configuration
		} else {
			// The new configuration has no vote for this leader, so its successor completes the change.
			g.transferToAny(config.Voters)
		}
		return
	}
	if g.isSettled() {
		return
	}

	wanted := slices.Concat(g.target.Voters, g.target.Learners)
	complete := len(wanted) > 0 // every wanted node has a current replica
	for _, node := range wanted {
		id := g.memberOn(node)
		if id == raft.None {
			g.invite(node)
		}
		complete = complete && g.hasCompleteReplica(id)
	}

	for _, id := range config.Learners {
		replaced := complete && !slices.Contains(wanted, config.Nodes[id])
		if g.lost[id] || g.mustEvictLearner(id) || replaced { // lost: its node no longer has the replica
			cutsOverlapShort := g.target.Overlap && g.isForbidden(id)
			if cutsOverlapShort && config.isSoleVoter(g.id) && g.isCopying() {
				g.reduced = true // the status reports that this member left before its replacement was complete
			}
			g.proposeChange(&pb.ConfChangeV2{Changes: []*pb.ConfChangeSingle{change(pb.ConfChangeRemoveNode, id)}})
			return
		}
	}

	if voters := g.nextVoters(); voters != nil {
		g.proposeVoters(voters)
	} else if id := g.memberOn(g.target.Leader); config.isVoter(id) {
		g.transferTo(id)
	}
}

// hasCompleteReplica reports whether a member votes already or has caught up. id may be raft.None.
func (g *Group) hasCompleteReplica(id uint64) bool {
	return id != raft.None && (g.state.Config.isVoter(id) || g.isCurrent(id))
}

// mustEvictLearner reports whether a learner is on a forbidden node, and may not stay until it has been replaced.
func (g *Group) mustEvictLearner(id uint64) bool {
	return g.isForbidden(id) && !(g.wantsLearner() && g.awaitsReplacements())
}

// isSettled reports whether the group has reached its target.
func (g *Group) isSettled() bool {
	config, t := g.state.Config, g.target
	if config.isJoint() {
		return false
	}
	if len(t.Voters) == 0 {
		return !slices.ContainsFunc(config.members(), func(id uint64) bool { return id != g.id && g.isForbidden(id) })
	}
	if t.Leader != g.host.cfg.Self || len(config.Nodes) != len(t.Voters)+len(t.Learners) {
		return false
	}

	lacksVoter := func(node perigee.NodeID) bool { return !config.isVoter(g.memberOn(node)) }
	lacksLearner := func(node perigee.NodeID) bool { return !slices.Contains(config.Learners, g.memberOn(node)) }
	return !slices.ContainsFunc(t.Voters, lacksVoter) && !slices.ContainsFunc(t.Learners, lacksLearner)
}

// votersKnowMembership reports whether every voter that receives entries has applied the present membership. A voter that
// is still in the joint configuration needs a majority of the previous voters for an election, which may be this leader
// alone.
func (g *Group) votersKnowMembership() bool {
	return !slices.ContainsFunc(g.state.Config.Voters, func(id uint64) bool {
		return id != g.id && g.reports[id].applied < g.configuredAt && g.receivesEntries(id)
	})
}

// memberOn returns the ID of a node's replica, or raft.None.
func (g *Group) memberOn(node perigee.NodeID) uint64 {
	for id, n := range g.state.Config.Nodes {
		if n == node && !g.lost[id] {
			return id
		}
	}
	return raft.None
}

// nextVoters returns the voters to change to now, or nil.
func (g *Group) nextVoters() []uint64 {
	config := g.state.Config
	var voters []uint64
	ready := len(g.target.Voters) > 0
	for _, node := range g.target.Voters {
		id := g.memberOn(node)
		voters = append(voters, id)
		ready = ready && g.hasCompleteReplica(id)
	}

	if !ready || !hasMajority(voters, g.isCurrent) {
		if g.isForbidden(g.id) || !slices.ContainsFunc(config.Voters, g.isForbidden) || g.awaitsReplacements() {
			return nil
		}
		// Writes wait for the removal of forbidden voters, so that waits no longer for their replacements.
		g.reduced = g.target.Overlap && g.isCopying()
		voters = slices.DeleteFunc(slices.Clone(config.Voters), func(id uint64) bool { return g.isForbidden(id) || !g.isCurrent(id) })
	}

	slices.Sort(voters)
	if slices.Equal(voters, slices.Sorted(slices.Values(config.Voters))) {
		return nil
	}
	return voters
}

// isCopying reports whether a node that the target wants has no complete replica yet.
func (g *Group) isCopying() bool {
	return slices.ContainsFunc(slices.Concat(g.target.Voters, g.target.Learners), func(node perigee.NodeID) bool {
		id := g.memberOn(node)
		if id == raft.None {
			return true
		}
		return !g.state.Config.isVoter(id) && g.responsive(id) && !g.isCurrent(id)
	})
}

// awaitsReplacements reports whether forbidden members stay for now. Because writes wait, those keep the group at its
// full size without receiving any data.
func (g *Group) awaitsReplacements() bool {
	return g.target.Overlap && time.Since(g.holdsWritesSince) < maxOverlap && g.isCopying()
}

func (g *Group) proposeVoters(voters []uint64) {
	config := g.state.Config
	joint := &pb.ConfChangeV2{Transition: pb.ConfChangeTransitionJointExplicit.Enum()}
	for _, id := range voters {
		if !config.isVoter(id) {
			joint.Changes = append(joint.Changes, change(pb.ConfChangeAddNode, id))
		}
	}
	for _, id := range config.Voters {
		if !slices.Contains(voters, id) {
			joint.Changes = append(joint.Changes, change(pb.ConfChangeAddLearnerNode, id))
		}
	}
	g.soleVoter.Store(false)
	g.proposeChange(joint)
}

func change(kind pb.ConfChangeType, id uint64) *pb.ConfChangeSingle {
	return &pb.ConfChangeSingle{Type: kind.Enum(), NodeId: &id}
}

func (g *Group) proposeChange(c *pb.ConfChangeV2) {
	g.wake()
	g.changing = g.node.ProposeConfChange(c) == nil // after an error, the next tick tries again
}

// transferToAny hands the leadership to one of the given voters, in the target's order of preference. It reports whether
// there was a suitable one.
func (g *Group) transferToAny(voters []uint64) bool {
	candidates := []uint64{g.memberOn(g.target.Leader)}
	for _, node := range g.target.Voters {
		candidates = append(candidates, g.memberOn(node))
	}
	candidates = append(candidates, voters...)

	for _, evenIfLeaving := range []bool{false, true} {
		for _, id := range candidates {
			eligible := slices.Contains(voters, id) && (evenIfLeaving || !g.isLeaving(id))
			if eligible && g.transferTo(id) {
				return true
			}
		}
	}
	return false
}

func (g *Group) isLeaving(id uint64) bool {
	_, leaving := g.host.peer(g.state.Config.Nodes[id]).state()
	return leaving
}

// transferTo starts a transfer of leadership if the voter is suitable, and reports whether it did.
func (g *Group) transferTo(id uint64) bool {
	// Raft ignores the offer until the member has applied the last change of membership.
	if id == g.id || !g.isCurrent(id) || g.reports[id].applied < g.configuredAt {
		return false
	}

	// drain starts to refuse new calls and transactions, so it comes after all other checks.
	triedRecently := time.Now().Before(g.transfers[id])
	awaitsSteps := !slices.ContainsFunc(slices.Collect(maps.Keys(g.state.Config.Nodes)), g.isForbidden)
	if triedRecently || !g.holds.drain(awaitsSteps) {
		return false
	}

	g.transfers[id] = time.Now().Add(transferRetryDelay)
	g.wake()
	g.host.peer(g.state.Config.Nodes[id]).ping(0) // if this node is leaving, the new leader must not hand the group back
	g.dropLease()
	g.node.TransferLeader(id)
	return true
}

// invite asks a node for a new replica, and adds that as a learner.
func (g *Group) invite(node perigee.NodeID) {
	if time.Now().Before(g.invitations[node]) || slices.Contains(g.target.Forbidden, node) {
		return
	}
	g.invitations[node] = time.Now().Add(joinTimeout)
	term := g.leaderTerm
	request, _ := json.Marshal(joinRequest{g.group, g.state.Applied, g.state.Config.members(), g.history().encode()}) // only numbers
	g.host.spawn(func() {
		ctx, cancel := context.WithTimeout(g.host.ctx, joinTimeout)
		defer cancel()
		var id uint64
		response, err := g.host.cfg.Call(ctx, node, CallJoin, g.name, bytes.NewReader(request))
		if err == nil {
			err = json.Unmarshal(response, &id)
		}
		g.enqueue(func() {
			if g.leaderTerm != term {
				return
			}
			config := g.state.Config
			switch g.invitations[node] = time.Now().Add(joinRetryDelay); {
			case err != nil || id == raft.None:
				g.log.Debug("cannot add a replica", "peer", node, "err", err)
				g.suspectFork(node)
			case config.Nodes[id] != "":
				delete(g.lost, id) // it was only restarting
			case g.changing || config.isJoint() || g.memberOn(node) != raft.None:
				delete(g.invitations, node) // the node keeps the empty replica for the next invitation
			case slices.Contains(g.target.Voters, node) || slices.Contains(g.target.Learners, node):
				g.proposeChange(&pb.ConfChangeV2{Changes: []*pb.ConfChangeSingle{change(pb.ConfChangeAddLearnerNode, id)}, Context: []byte(node)})
			}
		})
	})
}

// dismissRemoved tells the members that a change has removed, because Raft sends them nothing more.
func (g *Group) dismissRemoved(previous configuration) {
	for id, node := range previous.Nodes {
		if _, member := g.state.Config.Nodes[id]; !member {
			g.send(node, envelope{kind: kindRemoved, to: id, payload: g.history().encode()})
		}
	}
}

// askMembers is how a replica without a leader finds one, or learns that it was removed.
func (g *Group) askMembers() {
	if g.state.Applied == 0 && time.Since(g.leaderless) > emptyLifetime {
		g.endWith(deleteFiles)
		return
	}
	g.greetMembers()
	if g.state.Inviter != "" && time.Since(g.leaderless) > joinTimeout {
		g.send(g.state.Inviter, envelope{kind: kindHello})
	}
}

func (g *Group) greetMembers() {
	for id, node := range g.state.Config.Nodes {
		if id != g.id {
			g.send(node, envelope{kind: kindHello})
		}
	}
}

// Ask makes a replica without a leader contact a node that may be one. All members that it knows may have been replaced.
func (g *Group) Ask(node perigee.NodeID) {
	g.enqueue(func() {
		// The leader would dismiss an invited replica that it has not added yet.
		if g.state.Applied > 0 || time.Since(g.leaderless) > joinTimeout {
			g.send(node, envelope{kind: kindHello})
		}
	})
}

// Resign hands the leadership to another voter if there is one, without changing the membership. It returns when this
// replica is no longer the leader, or cannot resign. It first waits for the callers of Hold.
func (g *Group) Resign(ctx context.Context) {
	if g.Status().IsLeader {
		g.holds.awaitDrained(ctx)
	}
	changed, started := g.LeaderChanged(), make(chan bool, 1)
	g.enqueue(func() {
		started <- g.isLeader() && (g.node.BasicStatus().LeadTransferee != raft.None || g.transferToAny(g.state.Config.Voters))
	})
	ctx, cancel := context.WithTimeout(ctx, 2*electionTicks*tickInterval) // Raft has abandoned the transfer by then
	defer cancel()
	for {
		select {
		case ok := <-started:
			if ok {
				continue
			}
		case <-changed:
		case <-g.done:
		case <-ctx.Done():
		}
		return
	}
}
