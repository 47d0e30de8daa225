package replica

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/perigee-edge/perigee/storage/store"
)

// The log is measured in bytes plus entryCost per entry, which also bounds the number of entries.
const (
	entryCost    = 2 << 10
	compactEvery = 8 << 20
	retainedLog  = 32 << 20 // lets a member catch up after a short absence without a snapshot
	maxLog       = 1 << 30  // retained for a member that is receiving a snapshot or catching up
)

// advance carries out everything that the Raft node has to do.
func (g *Group) advance() error {
	defer g.discardIncoming()
	g.submitRequests()
	for g.disposition == running && g.node != nil && g.node.HasReady() {
		if err := g.handleReady(g.node.Ready()); err != nil {
			return err
		}
	}
	g.releaseRequests()
	return nil
}

// outcome is the effect of one Ready's committed entries.
type outcome struct {
	results      []appliedCommand
	written      []string // buckets
	reconfigured bool
	lineage      lineage
}

type appliedCommand struct {
	id     store.RequestID
	index  uint64
	result store.Result
	ops    []store.Op
}

// handleReady stores, applies and sends one batch of Raft's output.
func (g *Group) handleReady(rd raft.Ready) error {
	next := g.state
	if !raft.IsEmptyHardState(rd.HardState) {
		next.Term, next.Vote, next.Commit = rd.GetTerm(), rd.GetVote(), rd.GetCommit()
	}

	// Raft repeats a probe after every response to a heartbeat, so probes must be small.
	g.trimProbes(rd.Messages)
	var late []*pb.Message
	for _, m := range rd.Messages {
		if g.maySendBeforeWrite(m) {
			g.sendRaft(m)
		} else {
			late = append(late, m)
		}
	}

	out := outcome{reconfigured: !raft.IsEmptySnap(rd.Snapshot)}
	if out.reconfigured {
		if err := g.installSnapshot(&next); err != nil { // the data is in g.incoming, and not in rd.Snapshot
			return err
		}
	}

	settings := g.settings
	out.lineage = g.lineage // the history of terms and voters, which apply extends
	if len(rd.Entries) > 0 || len(rd.CommittedEntries) > 0 || rd.MustSync {
		// An applied change of membership must not be forgotten, or the replica could count votes with an old one.
		changesMembers := slices.ContainsFunc(rd.CommittedEntries, func(e *pb.Entry) bool { return e.GetType() != pb.EntryNormal })
		mode := store.NoSync
		if rd.MustSync || changesMembers {
			mode = store.Sync
		}

		if err := g.db.Load().Update(mode, func(tx *store.Tx) error {
			g.raftLog.write(tx, rd.Entries)
			err := g.apply(tx, rd.CommittedEntries, &next, &out)
			if tx.DeletedData() {
				next.Erase = next.Applied // the data stays in the files until scheduleErasure has it erased
			}

			if g.appended > compactEvery {
				g.compact(tx, &next, retainedLog)
				tx.Shrink(4 * retainedLog)
			}
			tx.SetMeta(stateRecord, next)
			settings = tx.Settings()
			return err
		}); err != nil {
			return err
		}
		if g.fault != nil && !errors.Is(g.fault, store.ErrDamaged) {
			g.log.Info("replica recovered")

			// With reconfigured set, afterChange publishes the recovery and lets a sole voter campaign again.
			g.fault, out.reconfigured = nil, true
		}
	}

	// The transaction has succeeded, so the state in memory may follow it.
	leadershipChanged := rd.SoftState != nil || next.AppliedTerm != g.state.AppliedTerm
	changed := leadershipChanged || out.reconfigured || settings != g.settings
	previous := g.state.Config
	if next.LastWrite != g.state.LastWrite && len(rd.Entries)+len(rd.Messages) > 0 { // and not just replayed after a start
		g.Hasten()
	}
	g.state, g.settings, g.lineage = next, settings, out.lineage
	g.applied.Store(next.Applied)
	g.raftLog.written(rd.Entries)
	for _, e := range rd.Entries {
		g.appended += len(e.Data) + entryCost
	}

	for _, m := range late {
		g.sendRaft(m)
	}
	g.node.Advance(rd)

	g.scheduleErasure()
	g.recordOutcome(out.results, rd.ReadStates) // also answers the writes and reads that need not wait any longer
	if len(rd.CommittedEntries) > 0 {
		g.notifyWatches(append(out.written, anyEntry)) // anyEntry stands for the watchers of every applied entry
	}
	if out.reconfigured && g.isLeader() {
		g.dismissRemoved(previous) // Raft sends them nothing more
	}
	if changed {
		g.afterChange(out.reconfigured)
	}
	return nil
}

// maySendBeforeWrite reports whether a message need not wait for the disk. A leader sends entries while it writes them.
// Every other message promises that something is on the disk.
func (g *Group) maySendBeforeWrite(m *pb.Message) bool {
	return (m.GetType() == pb.MsgApp || m.GetType() == pb.MsgHeartbeat) && m.GetTerm() == g.state.Term
}

func (g *Group) apply(tx *store.Tx, entries []*pb.Entry, next *persistentState, out *outcome) error {
	outdated := !next.HasLineage && next.Applied > 0 // the stored lineage
	for _, e := range entries {
		before := next.Config
		switch {
		case isCommand(int(e.GetType()), e.Data):
			c, err := store.DecodeCommand(e.Data)
			if err != nil {
				return err
			}
			out.results = append(out.results, appliedCommand{c.ID, e.GetIndex(), tx.Apply(e.GetIndex(), c), c.Ops})
			for _, op := range c.Ops {
				if op.IsUserWrite() {
					next.LastWrite = e.GetIndex()
				}
				if !slices.Contains(out.written, op.Bucket) {
					out.written = append(out.written, op.Bucket)
				}
			}
		case e.GetType() == pb.EntryConfChangeV2:
			change := &pb.ConfChangeV2{}
			if err := proto.Unmarshal(e.Data, change); err != nil {
				return err
			}
			next.Config, out.reconfigured = next.Config.after(change, g.node.ApplyConfChange(change)), true
		}
		next.Applied, next.AppliedTerm = e.GetIndex(), e.GetTerm()
		outdated = out.lineage.add(e, &before, &next.Config) || outdated
	}
	if outdated {
		next.HasLineage = true
		tx.SetMeta(lineageRecord, out.lineage)
	}
	return nil
}

// afterChange reacts to a new leader, membership or settings.
func (g *Group) afterChange(reconfigured bool) {
	s, config := g.node.BasicStatus(), g.state.Config
	if _, member := config.Nodes[g.id]; !member && g.state.Applied > 0 {
		g.endWith(deleteFiles)
	} else if errors.Is(g.fault, store.ErrDamaged) && g.isDispensable() {
		g.endWith(moveToDamaged)
	}
	if s.RaftState != raft.StateLeader || s.GetTerm() != g.leaderTerm {
		g.stepDown()
	}
	if !config.isSoleVoter(g.id) {
		g.soleVoter.Store(false)
	} else if reconfigured && s.RaftState == raft.StateFollower {
		_ = g.node.Campaign() // never fails for a voter
	}
	if s.RaftState == raft.StateLeader && g.state.AppliedTerm == s.GetTerm() { // all earlier entries are applied
		g.lead(s.GetTerm(), reconfigured)
	}
	g.publish()
}

// compact removes the entries that nobody waits for from the log, except for the latest ones up to a cost.
func (g *Group) compact(tx *store.Tx, next *persistentState, retained int) {
	g.appended = 0
	needed := next.Applied
	if g.isLeader() {
		g.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
			if g.receivesEntries(id) {
				needed = min(needed, max(p.Match, p.PendingSnapshot, p.Next-1))
			}
		})
	}

	cost := 0
	tx.ScanLogBackward(func(index, term uint64, size int) bool {
		cost += size + entryCost
		recent := index > next.Applied || cost <= retained
		awaitedByMember := index > needed && cost <= maxLog
		if recent || awaitedByMember || g.isHeld(index, cost) {
			return true
		}
		next.Compacted, next.CompactedTerm = index, term
		return false
	})

	tx.DeleteLog(0, next.Compacted)
}
