package replica

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/perigee-edge/perigee/storage/store"
)

// Raft assumes that no member forgets what it has stored. A node that starts from an old copy of its disk has, and if it
// is the sole voter, it continues the log on its own: the group forks. Each replica therefore keeps a summary of the
// entries that it has applied, which outlives their compaction and shows whether two copies share one history.

const (
	lineageRecord = "lineage" // the name of the lineage in the database

	// A lineage forgets older terms and changes. Positions before its start count as part of it.
	maxLineageTerms   = 128
	maxLineageChanges = 16
)

// position identifies an applied entry together with its history.
type position struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	// Both sides of a fork may have had a leader for one term. They differ in where it began, or in what it wrote first.
	Start uint32 `json:"start,omitempty"` // the term's first index, shortened to startBits; 0 if unknown
	Mark  uint32 `json:"mark,omitempty"`  // a checksum of the term's first command or change
}

const startBits = 24

// Marks that match any other.
const (
	markPending = 0 // the term has no command or change yet
	markUnknown = 1 // the term began under a release that kept no lineage
)

// termBeginning returns the position of the first entry of a term.
func termBeginning(index, term uint64, mark uint32) position {
	return position{index, term, uint32(index%(1<<startBits-1)) + 1, mark}
}

// voterChange is an entry that changed the voters.
type voterChange struct {
	position
	Sole uint64 `json:"sole,omitempty"` // the only voter afterwards, or 0
}

// lineage summarizes the applied entries of a replica. Its slices are immutable.
type lineage struct {
	Terms      []position    `json:"terms"`             // the first entry of each term, ascending
	Changes    []voterChange `json:"changes,omitempty"` // ascending
	Configured position      `json:"configured"`        // the last change of any member
	Origin     Origin        `json:"origin,omitzero"`
}

// Origin is the copy from which a promotion has made a group.
type Origin struct {
	Group uint64 `json:"group"`
	Index uint64 `json:"index"` // its last entry
	// Written is the position of its last write, or of a later entry of that term. It is zero if that is unknown.
	Written position `json:"written,omitzero"`
	// Complete is set if that copy was the working leader's, so that nothing was given up.
	Complete bool `json:"complete,omitempty"`
	// Restored is set if an operator has replaced that copy with a backup, and so given up its writes on purpose.
	Restored bool `json:"restored,omitempty"`
}

// loadLineage reads a replica's lineage. If an earlier release wrote the state last, it starts one from the log.
func loadLineage(tx *store.Tx, state *persistentState, terms []termStart) (l lineage) {
	if state.Applied == 0 || (state.HasLineage && tx.Meta(lineageRecord, &l)) {
		return l
	}
	l.Terms, state.LastWrite = []position{{Index: state.Compacted, Term: state.CompactedTerm, Mark: markUnknown}}, state.Applied
	for _, t := range terms {
		if t.term > state.CompactedTerm && t.index <= state.Applied {
			l.Terms = appendBounded(l.Terms, termBeginning(t.index, t.term, markUnknown), maxLineageTerms)
		}
	}
	return l
}

// foundingLineage returns the lineage that belongs to foundingState.
func foundingLineage(founder uint64, origin Origin) lineage {
	first := position{Index: 1, Term: 1}
	return lineage{Terms: []position{first}, Changes: []voterChange{{first, founder}}, Configured: first, Origin: origin}
}

func appendBounded[T any](list []T, last T, limit int) []T {
	return append(slices.Clip(list[max(0, len(list)+1-limit):]), last)
}

// add notes an entry that took the membership from before to after. It reports whether the lineage has changed.
func (l *lineage) add(e *pb.Entry, before, after *configuration) (changed bool) {
	if l.Terms[len(l.Terms)-1].Term != e.GetTerm() {
		l.Terms, changed = appendBounded(l.Terms, termBeginning(e.GetIndex(), e.GetTerm(), markPending), maxLineageTerms), true
	}
	last := len(l.Terms) - 1
	if l.Terms[last].Mark == markPending && (len(e.Data) > 0 || e.GetType() != pb.EntryNormal) {
		sum := crc32.ChecksumIEEE(e.Data)
		for _, n := range append(after.members(), e.GetIndex()) { // the end of a joint change has no data
			sum = crc32.Update(sum, crc32.IEEETable, binary.AppendUvarint(nil, n))
		}
		l.Terms, changed = slices.Clone(l.Terms), true
		l.Terms[last].Mark = max(sum, markUnknown+1)
	}
	if e.GetType() != pb.EntryConfChangeV2 {
		return changed
	}
	l.Configured = l.at(e.GetIndex())
	if before.isJoint() || after.isJoint() { // voters change only through joint configurations
		change := voterChange{position: l.Configured}
		if after.isSoleVoter(after.Voters[0]) {
			change.Sole = after.Voters[0]
		}
		l.Changes = appendBounded(l.Changes, change, maxLineageChanges)
	}
	return true
}

// at returns the position of an applied entry. Its term is 0 if the entry is older than the lineage.
func (l *lineage) at(index uint64) position {
	for _, t := range slices.Backward(l.Terms) {
		if t.Index <= index {
			t.Index = index
			return t
		}
	}
	return position{Index: index}
}

// has reports whether a replica that has applied its log up to an index has applied the entry at p, as far as is known.
func (l *lineage) has(p position, applied uint64) bool {
	own := l.at(p.Index)
	sameStart := own.Start == p.Start || min(own.Start, p.Start) == 0
	sameMark := own.Mark == p.Mark || min(own.Mark, p.Mark) <= markUnknown
	sameEntry := own.Term == p.Term && sameStart && sameMark
	return p.Index <= applied && (own.Term == 0 || sameEntry)
}

// lastChange returns the last change of the voters, or the zero value if none is known.
func (l *lineage) lastChange() voterChange {
	if len(l.Changes) == 0 {
		return voterChange{}
	}
	return l.Changes[len(l.Changes)-1]
}
