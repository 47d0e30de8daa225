package replica

import (
	"context"
	"encoding/binary"
	"hash/fnv"
	"slices"

	"go.etcd.io/raft/v3"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
)

// A read must see every write that its request could know of. That holds if the leader was still in office at some moment
// after the request's last input, so one proof of that serves all reads until the next input. There are three proofs:
//
//   - A Barrier that began after the input.
//   - The commit of a write that began after the input.
//   - A Vote: another voter was still in the leader's term after the input. The leader is in that term even later, so no
//     successor can have been elected by then if the two are a majority.
//
// None of them depends on a clock. The request's side is in proofcache.go. A lease (lease.go) lets a read go ahead of its proof.

// Leadership identifies one term of a group's leader. The zero value stands for an unknown one.
type Leadership struct {
	Group uint64 `json:"group"`
	Term  uint64 `json:"term"`
}

// Vote says that a voter was following a leader when the Vote was taken. The zero value is no vote.
type Vote struct {
	For    Leadership `json:"for"`
	Voter  uint64     `json:"voter"`
	Voters uint64     `json:"voters"` // a hash of the membership that the voter knew
}

// Proof is what a request offers in place of a Barrier. All fields are optional.
type Proof struct {
	Confirmed Leadership `json:"confirmed,omitzero"`
	Vote      Vote       `json:"vote,omitzero"`

	// Leases allows a read under the leader's lease, and receives the pending proof. It must be nil in a write transaction,
	// whose result has to hold even if it changes nothing. Like Leased, it never leaves the process.
	Leases *scope.Leases `json:"-"`
	Leased Leadership    `json:"-"` // like Confirmed, for a lease; it counts only together with Leases
}

// Confirmation tells a request who has answered one of its calls.
type Confirmation struct {
	Leader Leadership `json:"leader,omitzero"`  // zero unless one leader has served the whole call
	Proved bool       `json:"proved,omitempty"` // the call has established a new proof
	Waited bool       `json:"waited,omitempty"` // it has waited for a round trip to another replica
	Leased bool       `json:"leased,omitempty"` // the proof is only a lease
}

// Leadership returns the term in which this replica leads, or zero.
func (g *Group) Leadership() Leadership {
	if s := g.status.Load(); s.IsLeader {
		return Leadership{g.group, s.Term}
	}
	return Leadership{}
}

// Vote returns this replica's vote, or zero if it is no voting follower or does not answer before ctx ends. It does not
// wake the group.
func (g *Group) Vote(ctx context.Context) Vote {
	if s := g.status.Load(); s.IsLeader || s.Leader == "" || s.Voters() < 2 {
		return Vote{}
	}
	// The published status will not do, because handleReady votes for a successor before it publishes the new term.
	answer := make(chan Vote, 1)
	g.enqueue(func() { answer <- g.currentVote() })
	select {
	case v := <-answer:
		return v
	case <-g.done:
	case <-ctx.Done():
	}
	return Vote{}
}

func (g *Group) currentVote() Vote {
	config := g.state.Config
	if g.node == nil || g.disposition != running || g.abstention.active.Load() {
		return Vote{}
	}
	if config.isJoint() || !config.isVoter(g.id) {
		return Vote{}
	}

	// A replica that has had no leader since its start may come from an old copy of its disk.
	s := g.node.BasicStatus()
	if s.RaftState != raft.StateFollower || s.Lead == raft.None {
		return Vote{}
	}
	return Vote{For: Leadership{g.group, s.GetTerm()}, Voter: g.id, Voters: hashVoters(config.Voters)}
}

func hashVoters(voters []uint64) uint64 {
	h := fnv.New64a()
	for _, id := range slices.Sorted(slices.Values(voters)) {
		h.Write(binary.BigEndian.AppendUint64(nil, id))
	}
	return h.Sum64()
}

// Prove is Barrier for a request that may have a proof. If the result has a Leader, the caller must check after its read
// that Leadership still returns it.
func (g *Group) Prove(ctx context.Context, p Proof) (Confirmation, error) {
	if c, ok := g.Accept(ctx, p); ok {
		return c, nil
	}
	leader, alone := g.Leadership(), g.LeadsAlone()
	if err := g.Barrier(ctx); err != nil {
		return Confirmation{}, err
	}
	return Confirmation{Leader: leader, Proved: true, Waited: !alone}, nil
}

// Accept is Prove without a round trip. It reports whether the proof is enough.
func (g *Group) Accept(ctx context.Context, p Proof) (Confirmation, bool) {
	leader := g.Leadership()
	switch {
	case leader == Leadership{} || g.isUnverified():
	case p.Confirmed == leader:
		return Confirmation{Leader: leader}, true
	case p.Vote.For == leader && g.countVote(ctx, p.Vote) == nil:
		return Confirmation{Leader: leader, Proved: true}, true
	case p.Leases == nil || g.LeadsAlone():
	case p.Leased == leader:
		return Confirmation{Leader: leader, Leased: true}, true
	case g.readUnderLease(ctx, leader, p.Leases):
		return Confirmation{Leader: leader, Proved: true, Leased: true}, true
	}
	return Confirmation{}, false
}

// countVote returns nil once View has all committed writes, if a vote and this leader are a majority.
func (g *Group) countVote(ctx context.Context, v Vote) error {
	answer := make(chan reply, 1)
	g.enqueue(func() {
		config := g.state.Config
		agrees := func(id uint64) bool { return id == g.id || id == v.Voter }
		settled := !g.changing && !config.isJoint() && v.Voters == hashVoters(config.Voters)
		valid := g.leaderTerm == v.For.Term && settled && !g.lost[v.Voter]
		if !valid || !hasMajority(config.Voters, agrees) {
			answer <- reply{err: ErrNotLeader}
			return
		}
		g.answerOnceApplied(answer)
	})

	_, err := g.await(ctx, answer)
	return err
}

// answerOnceApplied answers a reader once View has everything that is committed now.
func (g *Group) answerOnceApplied(answer chan<- reply) {
	g.readRounds = append(g.readRounds, readRound{index: g.node.BasicStatus().GetCommit(), readers: []chan<- reply{answer}})
}

// Committed returns the Confirmation of a call whose write was proposed and committed during the call. leader is the
// Leadership from before the proposal.
func (g *Group) Committed(leader Leadership) Confirmation {
	s := g.status.Load()
	waitsForLearner := s.Target.WaitForLearner && len(s.Members) > 1 && !s.LearnerDropped
	c := Confirmation{Waited: s.Voters() > 1 || waitsForLearner}
	if g.Leadership() == leader {
		c.Leader, c.Proved = leader, true
	}
	return c
}
