package replica

import (
	"context"
	"encoding/binary"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
)

// A leader may read without a round trip while a majority has promised to elect nobody else. This file is the leader's side,
// promise.go is the voter's, and leaselink.go renews all leases between two Hosts with their pings.
//
//  1. The leader sends a numbered request, which names the voter's present epoch. The voter grants it for this group and term.
//  2. The voter's pings echo the leader's latest timestamp. Until the epoch changes, each grant holds for leaseTime after that
//     timestamp, so a sleeping group keeps its lease without any message of its own.
//  3. Before it votes or campaigns, the voter changes its epoch. Its votes wait until the leader has acknowledged the new epoch,
//     or until promiseTime after the last timestamp arrived. Detecting a crash takes as long.
//  4. A leader that hands over or steps down drops its grants, and then releases the voters.
//
// This assumes that clocks keep running at about the same rate. Writes assume nothing; see scope.Leases.

const (
	// The difference between these tolerates a leader's clock that is 7% slow while a voter's is 7% fast.
	leaseTime   = 1300 * time.Millisecond
	promiseTime = 1500 * time.Millisecond

	leaseRetryDelay = 900 * time.Millisecond // after a request without a grant; just below the interval of replanning
	// leaseProofTimeout ends the proof of a leased read at a leader whose disk has stalled.
	leaseProofTimeout = 8 * time.Second
)

// leaseRequest is a leader's latest request to one voter.
type leaseRequest struct {
	number     uint64
	generation uint64 // see leaseLink.generation
	sentAt     time.Time
	granted    bool
}

// leaseMessage is the payload of a request, a grant or a release, in big-endian order.
type leaseMessage struct {
	Term, Number uint64
	Epoch        uint32 // the voter's; 0 in a release
}

func (g *Group) sendLease(kind envelopeKind, to uint64, m leaseMessage) {
	payload, _ := binary.Append(nil, binary.BigEndian, m) // it has a fixed size
	g.send(g.nodeOf(to), envelope{kind: kind, to: to, payload: payload})
}

// receiveLease handles a leaseMessage. It does not wake the group.
func (g *Group) receiveLease(e envelope) {
	var m leaseMessage
	if _, err := binary.Decode(e.payload, binary.BigEndian, &m); err != nil {
		return
	}
	switch e.kind {
	case kindLeaseRequest:
		g.grantLease(e.from, m)
	case kindLeaseRelease:
		g.releasePromise(m)
	case kindLeaseGrant:
		if r := g.leaseRequests[e.from]; r != nil && m.Term == g.leaderTerm && m.Number == r.number {
			r.granted = true
		}
	}
}

// mayLease reports whether this replica leads several voters, and is changing neither the leader nor the members.
func (g *Group) mayLease() bool {
	config, enabled := g.state.Config, g.host.cfg.Leases
	if !g.isLeader() || g.disposition != running {
		return false
	}
	if len(config.Voters) < 2 || g.changing || config.isJoint() {
		return false
	}

	s := g.node.BasicStatus()
	staysLeader := s.RaftState == raft.StateLeader && s.LeadTransferee == raft.None
	return staysLeader && enabled != nil && enabled(g.name)
}

// requestLease asks the voters whose grant is missing or void, once they know the membership.
func (g *Group) requestLease() {
	if !g.mayLease() || g.host.leasesEnded.Load() {
		return
	}

	for _, id := range g.state.Config.Voters {
		if id == g.id || !g.responsive(id) || g.reports[id].applied < g.configuredAt {
			continue
		}

		epoch, generation := g.host.peer(g.nodeOf(id)).lease.peerState()
		if epoch == 0 || g.leaseRequests[id].stands(generation) {
			continue
		}

		g.leaseNumber++
		g.leaseRequests[id] = &leaseRequest{number: g.leaseNumber, generation: generation, sentAt: time.Now()}
		g.sendLease(kindLeaseRequest, id, leaseMessage{g.leaderTerm, g.leaseNumber, epoch})
	}
}

// stands reports whether a request need not be repeated, because it was granted or may still be. r may be nil.
func (r *leaseRequest) stands(generation uint64) bool {
	if r == nil || r.generation != generation {
		return false
	}
	return r.granted || time.Since(r.sentAt) < leaseRetryDelay
}

// dropLease gives up all grants, including those that are still on their way.
func (g *Group) dropLease() {
	for id := range g.leaseRequests {
		delete(g.leaseRequests, id)
		g.sendLease(kindLeaseRelease, id, leaseMessage{Term: g.leaderTerm, Number: g.leaseNumber})
	}
}

func (g *Group) holdsLease() bool {
	return g.mayLease() && hasMajority(g.state.Config.Voters, func(id uint64) bool {
		if id == g.id {
			return true
		}
		r := g.leaseRequests[id]
		granted := r != nil && r.granted && !g.lost[id]
		return granted && g.host.peer(g.nodeOf(id)).lease.isRenewed(r.generation)
	})
}

// CheckLease is Barrier without a round trip, and reports whether it has succeeded. No write may depend on the result.
func (g *Group) CheckLease(ctx context.Context) bool { return g.checkLease(ctx, g.Leadership(), nil) }

// checkLease returns true once View has all committed writes, if this replica has a lease. Unless proof is nil, it then also
// starts a Barrier, whose result goes there.
func (g *Group) checkLease(ctx context.Context, leader Leadership, proof chan<- reply) bool {
	answer := make(chan reply, 1)
	g.enqueue(func() {
		if g.leaderTerm != leader.Term || !g.holdsLease() {
			g.requestLease()
			answer <- reply{err: ErrNotLeader}
			return
		}
		g.answerOnceApplied(answer)
		if proof != nil {
			g.wake()
			g.newReaders = append(g.newReaders, proof)
		}
	})
	_, err := g.await(ctx, answer)
	return err == nil
}

// leaseHolder identifies a leader and its term in scope.Leases.
type leaseHolder struct {
	group *Group
	term  uint64
}

// readUnderLease is CheckLease for a guest, whose writes wait for the proof that it adds to reads.
func (g *Group) readUnderLease(ctx context.Context, leader Leadership, reads *scope.Leases) bool {
	release, err := g.Hold() // a planned handover would fail the proof, and thereby the guest's writes
	if err != nil {
		return false
	}
	proof := make(chan reply, 1)
	if !g.checkLease(ctx, leader, proof) {
		release()
		return false
	}
	finish := reads.Add(leaseHolder{g, leader.Term})
	go func() { // ends with the replica at the latest
		defer release()
		ctx, cancel := context.WithTimeout(context.Background(), leaseProofTimeout)
		defer cancel()
		_, err := g.await(ctx, proof)
		finish(err)
	}()
	return true
}

// FenceWrite must precede a write to g by the guest that runs with ctx. It waits for the proofs of the guest's leased reads,
// except those of g's present term. The write may then be proposed only in the returned term, unless that is 0. g is nil for a
// write that another node or process proposes.
func FenceWrite(ctx context.Context, g *Group) (term uint64, err error) {
	guest := scope.From(ctx)
	if guest == nil || !guest.Leases.Unproved() {
		return 0, nil
	}
	if g != nil {
		term = g.Leadership().Term
	}
	return term, guest.AwaitOtherLeases(ctx, leaseHolder{g, term})
}
