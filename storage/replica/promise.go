package replica

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// promisePollInterval is how often a promotion or a shutdown checks whether its promises have ended.
const promisePollInterval = 10 * time.Millisecond

// promise is a voter's side of a lease; see lease.go.
type promise struct {
	// leader is the node of the latest known leader, whose election has outlasted all earlier leases. It is "" after a start,
	// when any voter may have a grant from the previous process.
	leader    perigee.NodeID
	granted   leaseMessage           // zero if there is no grant, or it was released
	heldVotes map[uint64]*pb.Message // the latest for each receiver
}

// noteLeader is called when a node is known to lead in the present term.
func (p *promise) noteLeader(node perigee.NodeID, term uint64) {
	p.leader, p.heldVotes = node, nil
	if p.granted.Term != term {
		p.granted = leaseMessage{}
	}
}

func (g *Group) grantLease(leader uint64, m leaseMessage) {
	follows := g.currentVote().For == Leadership{g.group, m.Term} && g.node.BasicStatus().Lead == leader
	if !follows || !g.state.Config.isVoter(leader) {
		return
	}
	if twin := g.host.cfg.HasTwin; twin != nil && twin() { // this Host cannot promise how its copy on another machine votes
		return
	}

	g.promise.noteLeader(g.nodeOf(leader), m.Term)
	if m.Number > g.promise.granted.Number && g.host.peer(g.promise.leader).lease.isCurrent(m.Epoch) && !g.host.leasesEnded.Load() {
		g.promise.granted = m
		g.sendLease(kindLeaseGrant, leader, m)
	}
}

// releasePromise ignores a release that a later request has overtaken.
func (g *Group) releasePromise(m leaseMessage) {
	if granted := g.promise.granted; m.Term == granted.Term && m.Number >= granted.Number {
		g.promise.granted = leaseMessage{}
	}
}

// withdrawPromise stops the renewal of this replica's grant.
func (g *Group) withdrawPromise() {
	if epoch := g.promise.granted.Epoch; epoch != 0 {
		g.host.peer(g.promise.leader).endEpoch(epoch)
	}
}

// isBound reports whether a leader may still rely on a promise that was withdrawn, or that the previous process made.
func (g *Group) isBound() bool {
	binds := func(node perigee.NodeID) bool { return node != g.host.cfg.Self && g.host.peer(node).lease.isBound() }
	if g.promise.leader != "" {
		return binds(g.promise.leader)
	}
	config := g.state.Config
	return config.isVoter(g.id) && slices.ContainsFunc(config.members(), func(id uint64) bool { return config.isVoter(id) && binds(config.Nodes[id]) })
}

// holdsVote keeps back a message that could elect a leader during another one's lease. The votes of a transfer are no
// exception, because its offer may arrive after the leader has given up and has got a new lease.
func (g *Group) holdsVote(m *pb.Message) bool {
	if !isElection(m) || m.GetReject() {
		return false
	}
	g.withdrawPromise() // already for a pre-vote, so that the wait overlaps with it
	if (m.GetType() != pb.MsgVote && m.GetType() != pb.MsgVoteResp) || !g.isBound() {
		return false
	}
	if g.promise.heldVotes == nil {
		g.promise.heldVotes = map[uint64]*pb.Message{}
	}
	g.promise.heldVotes[m.GetTo()] = m
	return true
}

// sendHeldVotes is called at each tick. A replica without a leader does not sleep.
func (g *Group) sendHeldVotes() {
	held := g.promise.heldVotes
	g.promise.heldVotes = nil
	for _, m := range held {
		g.sendRaft(m)
	}
}

// outlastPromise waits until a replica that has stopped supports no lease, so that a new group can take its place.
func (g *Group) outlastPromise() {
	for g.isBound() && backoff.Sleep(g.host.ctx, promisePollInterval) {
	}
}

// EndLeases makes this Host give up its leases and withdraw its grants for good, and waits until no leader relies on those. That
// usually takes a round trip. It should precede Close, so that no leader waits for a lease that nobody renews.
func (h *Host) EndLeases(ctx context.Context) {
	h.leasesEnded.Store(true)
	ctx, cancel := context.WithTimeout(ctx, promiseTime+pingInterval) // a replica's disk may have stalled
	defer cancel()
	var all sync.WaitGroup
	for _, g := range h.Running() {
		all.Go(func() {
			for errors.Is(g.call(ctx, g.endLease), errBound) && backoff.Sleep(ctx, promisePollInterval) {
			}
		})
	}
	all.Wait()
}

var errBound = errors.New("a leader may still rely on this replica's grant")

func (g *Group) endLease() error {
	g.dropLease()
	g.withdrawPromise()
	if g.promise.granted != (leaseMessage{}) && g.isBound() {
		return errBound
	}
	return nil
}

func (p *peer) endEpoch(epoch uint32) {
	if p.lease.end(epoch) {
		p.ping(flagAnswer)
	}
}
