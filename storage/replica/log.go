package replica

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// stateRecord is the name of the persistentState in the database.
const stateRecord = "raft"

// persistentState is written in every transaction of a replica.
type persistentState struct {
	Group   uint64         `json:"group"`
	ID      uint64         `json:"id"`
	Inviter perigee.NodeID `json:"inviter,omitempty"` // the leader that created this replica, until it sends a snapshot

	Term   uint64 `json:"term"`
	Vote   uint64 `json:"vote"`
	Commit uint64 `json:"commit"`

	// Erase is the index by which data was deleted that may still be in the files, or 0.
	Erase uint64 `json:"erase,omitempty"`

	Applied       uint64        `json:"applied"` // 0 = the replica is still empty
	AppliedTerm   uint64        `json:"applied_term"`
	Config        configuration `json:"config"`    // as of Applied
	Compacted     uint64        `json:"compacted"` // the log starts after this index
	CompactedTerm uint64        `json:"compacted_term"`

	// Earlier releases drop the remaining fields when they write the state, and do not update the lineage.
	HasLineage bool   `json:"has_lineage,omitempty"`
	LastWrite  uint64 `json:"last_write,omitempty"` // the index of the last applied command that changed the function's data
}

// configuration is a group's membership. It is immutable.
type configuration struct {
	Voters       []uint64                  `json:"voters"`
	Learners     []uint64                  `json:"learners,omitempty"`
	Outgoing     []uint64                  `json:"outgoing,omitempty"` // the previous voters, during a joint change
	LearnersNext []uint64                  `json:"learners_next,omitempty"`
	Nodes        map[uint64]perigee.NodeID `json:"nodes"` // of all members
}

func (c configuration) confState() *pb.ConfState {
	return &pb.ConfState{
		Voters:         c.Voters,
		Learners:       c.Learners,
		VotersOutgoing: c.Outgoing,
		LearnersNext:   c.LearnersNext,
		AutoLeave:      new(false),
	}
}

// after returns the configuration that results from a change. The context of a change that adds a member is its node.
func (c configuration) after(change *pb.ConfChangeV2, s *pb.ConfState) configuration {
	next := configuration{s.Voters, s.Learners, s.VotersOutgoing, s.LearnersNext, map[uint64]perigee.NodeID{}}
	for _, id := range slices.Concat(s.Voters, s.Learners, s.VotersOutgoing) {
		if next.Nodes[id] = c.Nodes[id]; next.Nodes[id] == "" {
			next.Nodes[id] = perigee.NodeID(change.Context)
		}
	}
	return next
}

func (c configuration) members() []uint64 { return slices.Sorted(maps.Keys(c.Nodes)) }
func (c configuration) isJoint() bool     { return len(c.Outgoing) > 0 }

func (c configuration) isVoter(id uint64) bool {
	return slices.Contains(c.Voters, id) || slices.Contains(c.Outgoing, id)
}

func (c configuration) isSoleVoter(id uint64) bool {
	return len(c.Voters) == 1 && c.Voters[0] == id && !c.isJoint()
}

func readState(db *store.DB) (state persistentState, err error) {
	err = db.View(func(tx *store.Tx) error {
		if !tx.Meta(stateRecord, &state) || state.ID == 0 {
			return fmt.Errorf("%w: it has no Raft state", store.ErrDamaged)
		}
		return nil
	})
	return state, err
}

func isCommand(entryType int, data []byte) bool {
	return entryType == int(pb.EntryNormal) && len(data) > 0
}

// raftLog implements raft.Storage. It keeps the terms in memory, so heartbeats need no database connection.
type raftLog struct {
	g         *Group
	last      uint64
	terms     []termStart // ascending
	unapplied []*pb.Entry // the newest entries, which are going to be applied soon
	err       error       // the cause of a panic in the library
}

// termStart is the first stored entry of a term.
type termStart struct{ index, term uint64 }

func loadLog(g *Group, tx *store.Tx) *raftLog {
	l := &raftLog{g: g, last: g.state.Compacted}
	tx.ScanLogBackward(func(index, term uint64, _ int) bool {
		l.last = max(l.last, index)
		if len(l.terms) == 0 || l.terms[len(l.terms)-1].term != term {
			l.terms = append(l.terms, termStart{term: term})
		}
		l.terms[len(l.terms)-1].index = index
		return true
	})
	slices.Reverse(l.terms)
	return l
}

// write stores entries, replacing any at the same or later indexes.
func (l *raftLog) write(tx *store.Tx, entries []*pb.Entry) {
	if len(entries) > 0 && entries[0].GetIndex() <= l.last {
		tx.DeleteLog(entries[0].GetIndex(), math.MaxInt64)
	}
	for _, e := range entries {
		tx.AppendLog(store.LogEntry{Index: e.GetIndex(), Term: e.GetTerm(), Type: int(e.GetType()), Data: e.Data})
	}
}

// written updates the memory after the transaction of write has committed.
func (l *raftLog) written(entries []*pb.Entry) {
	if len(entries) > 0 {
		first := entries[0].GetIndex()
		l.terms = slices.DeleteFunc(l.terms, func(t termStart) bool { return t.index >= first })
		l.unapplied = append(slices.DeleteFunc(l.unapplied, func(e *pb.Entry) bool { return e.GetIndex() >= first }), entries...)
	}
	for _, e := range entries {
		l.last = e.GetIndex()
		if len(l.terms) == 0 || l.terms[len(l.terms)-1].term != e.GetTerm() {
			l.terms = append(l.terms, termStart{e.GetIndex(), e.GetTerm()})
		}
	}
	l.unapplied = slices.DeleteFunc(l.unapplied, func(e *pb.Entry) bool { return e.GetIndex() <= l.g.state.Applied })
	for len(l.terms) > 1 && l.terms[1].index <= l.g.state.Compacted {
		l.terms = l.terms[1:]
	}
}

// InitialState implements raft.Storage.
func (l *raftLog) InitialState() (*pb.HardState, *pb.ConfState, error) {
	s := l.g.state
	return &pb.HardState{Term: &s.Term, Vote: &s.Vote, Commit: &s.Commit}, s.Config.confState(), nil
}

// Entries implements raft.Storage.
func (l *raftLog) Entries(first, end, maxBytes uint64) (entries []*pb.Entry, err error) {
	if first <= l.g.state.Compacted {
		return nil, raft.ErrCompacted
	}
	if len(l.unapplied) > 0 && first >= l.unapplied[0].GetIndex() {
		offset, size := l.unapplied[0].GetIndex(), uint64(0)
		for _, e := range l.unapplied[first-offset : end-offset] {
			size += uint64(len(e.Data)) + 32
			if size > maxBytes && len(entries) > 0 {
				break
			}
			entries = append(entries, e)
		}
		return entries, nil
	}
	l.err = l.g.db.Load().View(func(tx *store.Tx) error {
		for i, e := range tx.ReadLog(first, end, maxBytes) {
			if e.Index != first+uint64(i) {
				break
			}
			entries = append(entries, &pb.Entry{Index: &e.Index, Term: &e.Term, Type: pb.EntryType(e.Type).Enum(), Data: e.Data})
		}
		if len(entries) == 0 {
			return fmt.Errorf("%w: log entry %d is missing", store.ErrDamaged, first)
		}
		return nil
	})
	return entries, l.err
}

// Term implements raft.Storage.
func (l *raftLog) Term(index uint64) (uint64, error) {
	switch s := &l.g.state; {
	case index < s.Compacted:
		return 0, raft.ErrCompacted
	case index == s.Compacted:
		return s.CompactedTerm, nil
	case index <= l.last:
		for _, t := range slices.Backward(l.terms) {
			if t.index <= index {
				return t.term, nil
			}
		}
	}
	return 0, raft.ErrUnavailable
}

// LastIndex implements raft.Storage.
func (l *raftLog) LastIndex() (uint64, error) { return l.last, nil }

// FirstIndex implements raft.Storage.
func (l *raftLog) FirstIndex() (uint64, error) { return l.g.state.Compacted + 1, nil }

// Snapshot implements raft.Storage. It returns only metadata; sendSnapshot streams the contents.
func (l *raftLog) Snapshot() (*pb.Snapshot, error) { return l.g.state.snapshot(), nil }

func (s persistentState) snapshot() *pb.Snapshot {
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		Index:     &s.Applied,
		Term:      &s.AppliedTerm,
		ConfState: s.Config.confState(),
	}}
}
