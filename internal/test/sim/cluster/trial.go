package cluster

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

const (
	faultDuration     = 20 * time.Second // how long a trial has faults
	retainedRevisions = 2                // revisions retained per function; low, to exercise garbage collection
	convergeTimeout   = time.Minute      // time allowed for convergence after the faults
)

// TrialResult is the result of a trial. Lost, Resurrected, Diverged and DifferentWinners should be empty.
type TrialResult struct {
	Acked                   int      // deploys that were acknowledged
	Refused                 int      // deploys rejected because of clock skew
	Lost                    []string // acknowledged records that are missing from a node but are not obsolete
	Resurrected             []string // replaced deploys that became live again on a node
	GarbageCollectedRecords int      // records of replaced deploys that were garbage-collected
	Diverged                []string // nodes whose final records differ from the first node's
	DifferentWinners        []string // nodes that resolve conflicts differently from the first node
	EventTraceHash          uint64
}

// RunFaultTrial deploys during partitions, packet loss, crashes and clock skew. It then heals all faults and checks the
// invariants. The seed determines the whole run.
func RunFaultTrial(seed uint64) (TrialResult, error) {
	var v TrialResult
	w, err := New(Config{
		Seed:    seed,
		Nodes:   5 + int(seed%5),
		Regions: Regions[:3+seed%4],
		Loss:    0.05,
		Skew:    400 * time.Millisecond,
		History: retainedRevisions,
	})
	if err != nil {
		return v, err
	}
	if seed%3 == 0 { // a node with a badly skewed clock must neither acknowledge writes nor cause damage
		w.nodes[w.rng.IntN(len(w.nodes))].clockSkew = time.Duration(w.rng.Int64N(int64(20*time.Second))) - 10*time.Second
	}
	t := &faultTrial{
		World:                   w,
		result:                  &v,
		signedChanges:           map[perigee.Digest]liveRevisionChange{},
		everStoredRecords:       map[perigee.Digest]bool{},
		garbageCollectedRecords: map[perigee.Digest]bool{},
	}
	w.onStored = func(*Node) { t.noteGarbageCollectedRecords() }
	t.after(0, t.deploy)
	t.after(0, t.partition)
	t.after(0, t.crash)
	w.Run(faultDuration)
	t.faultsEnded = true
	w.isLinkCut = nil
	for _, n := range w.nodes {
		if n.core == nil {
			t.restartNode(n)
		}
	}
	w.RunUntil(convergeTimeout, func() bool { return t.err != nil || t.converged() })
	if t.err != nil {
		return v, t.err
	}
	t.checkInvariants()
	v.EventTraceHash = w.Trace()
	return v, nil
}

type faultTrial struct {
	*World
	result        *TrialResult
	faultsEnded   bool
	signedChanges map[perigee.Digest]liveRevisionChange // every signed deploy, rollback and removal, acknowledged or not
	err           error

	everStoredRecords       map[perigee.Digest]bool // records of changes that some node has stored
	garbageCollectedRecords map[perigee.Digest]bool // records of changes that all nodes garbage-collected while no stored record needed them
}

// liveRevisionChange describes a deploy, rollback or removal. Each is a pointer: a signed record that selects a
// function's live revision.
type liveRevisionChange struct {
	function        string
	timestamp       record.HLC
	revision        perigee.Digest // the revision that becomes live; zero if the function is removed
	replacedRecords []perigee.Digest
	acked           bool
}

// afterRandomDelay schedules f after a random delay with the given mean.
func (t *faultTrial) afterRandomDelay(mean time.Duration, f func()) {
	t.after(time.Duration(t.rng.ExpFloat64()*float64(mean)), func() {
		if !t.faultsEnded {
			f()
		}
	})
}

// deploy deploys one of only a few functions, in order to cause conflicts.
func (t *faultTrial) deploy() {
	defer t.afterRandomDelay(700*time.Millisecond, t.deploy)
	n := t.nodes[t.rng.IntN(len(t.nodes))]
	if n.core == nil {
		return
	}
	function := fmt.Sprint("f", t.rng.IntN(3))
	records, err := t.signRandomChange(n, function)
	if err != nil {
		t.err = err
		return
	}
	ptr := records[len(records)-1]
	c, err := decodeLiveRevisionChange(ptr)
	if err != nil {
		t.err = err
		return
	}
	t.signedChanges[record.ID(ptr)] = c
	n.Submit(records, func(o gossip.Outcome) {
		if o.Err != nil {
			t.result.Refused++
			return
		}
		t.result.Acked++
		c.acked = true
		t.signedChanges[record.ID(ptr)] = c
	})
}

// signRandomChange signs a deploy, or occasionally a removal or rollback.
func (t *faultTrial) signRandomChange(n *Node, function string) ([][]byte, error) {
	chance := t.rng.IntN(12)
	fn := n.core.Desired().Functions[function]
	switch {
	case chance == 0:
		return n.signLiveRevisionChange(function, perigee.Digest{})
	case chance == 1 && fn != nil && len(fn.Kept) > 0:
		want := fn.Kept[t.rng.IntN(len(fn.Kept))].ID
		for _, c := range t.signedChanges {
			if record.RevisionID(c.revision) == want {
				return n.signLiveRevisionChange(function, c.revision)
			}
		}
	}
	return n.deploy(function)
}

// decodeLiveRevisionChange decodes the signed record of a deploy, rollback or removal.
func decodeLiveRevisionChange(raw []byte) (c liveRevisionChange, err error) {
	rec, err := record.Decode(raw)
	if err != nil {
		return c, err
	}
	body, err := rec.Open()
	if err != nil {
		return c, err
	}
	p := body.(*record.Pointer)
	return liveRevisionChange{
		function:        p.Function,
		timestamp:       rec.HLC,
		revision:        p.Revision,
		replacedRecords: append(rec.Parents, p.Past...),
	}, nil
}

// partition splits the cluster at random, sometimes in one direction only, and schedules the healing.
func (t *faultTrial) partition() {
	defer t.afterRandomDelay(5*time.Second, t.partition)
	side := map[*Node]bool{}
	for _, n := range t.nodes {
		side[n] = t.rng.IntN(2) == 0
	}
	oneWay := t.rng.IntN(4) == 0
	t.isLinkCut = func(from, to *Node) bool { return (side[from] && !side[to]) || (!oneWay && !side[from] && side[to]) }
	t.afterRandomDelay(3*time.Second, func() { t.isLinkCut = nil })
}

// crash kills a random node and restarts it a few seconds later.
func (t *faultTrial) crash() {
	defer t.afterRandomDelay(3*time.Second, t.crash)
	n := t.nodes[t.rng.IntN(len(t.nodes))]
	if n.core == nil {
		return
	}
	n.kill()
	t.afterRandomDelay(2*time.Second, func() { t.restartNode(n) })
}

func (t *faultTrial) restartNode(n *Node) {
	if n.core == nil {
		if err := n.start(); err != nil {
			t.err = err
		}
	}
}

func (t *faultTrial) converged() bool {
	for _, n := range t.nodes {
		if n.core.Root() != t.nodes[0].core.Root() {
			return false
		}
	}
	return true
}

// checkInvariants adds diverged nodes, lost deploys and replaced deploys that became live again to the result.
func (t *faultTrial) checkInvariants() {
	first := t.nodes[0]
	want := describeConflictResolution(first)
	for _, n := range t.nodes {
		if n.core.Root() != first.core.Root() {
			t.result.Diverged = append(t.result.Diverged, string(n.id))
		}
		if describeConflictResolution(n) != want {
			t.result.DifferentWinners = append(t.result.DifferentWinners, string(n.id))
		}
	}
	past, replaced := t.ancestors(func(id perigee.Digest) bool { return t.signedChanges[id].acked || first.core.Holds(id) })
	for id, c := range t.signedChanges {
		needed := c.acked && (!replaced[id] || (!t.garbageCollectedRecords[id] && t.retainedForRollback(id, past, replaced)))
		for _, n := range t.nodes {
			head := slices.Contains(n.core.Heads(c.function), id)
			what := fmt.Sprintf("%s of %s on %s", id, c.function, n.id)
			switch {
			case head && replaced[id]:
				t.result.Resurrected = append(t.result.Resurrected, what)
			case needed && ((!replaced[id] && !head) || !n.core.Holds(id) || (!c.revision.IsZero() && !n.core.Holds(c.revision))):
				t.result.Lost = append(t.result.Lost, what)
			case c.acked && !needed && !n.core.Holds(id):
				t.result.GarbageCollectedRecords++
			}
		}
	}
}

// noteGarbageCollectedRecords notes the deploy records that all nodes have correctly garbage-collected. A node that is
// behind can later store a conflicting record whose history includes one of them. No node could have known that, so
// checking only the final state would report a false loss.
func (t *faultTrial) noteGarbageCollectedRecords() {
	var dropped []perigee.Digest
	for id := range t.signedChanges {
		if slices.ContainsFunc(t.nodes, func(n *Node) bool { return n.core != nil && n.core.Holds(id) }) {
			t.everStoredRecords[id] = true
			delete(t.garbageCollectedRecords, id) // a restarted node can bring it back
		} else if t.everStoredRecords[id] && !t.garbageCollectedRecords[id] {
			dropped = append(dropped, id)
		}
	}
	if len(dropped) == 0 {
		return
	}
	past, replaced := t.ancestors(func(id perigee.Digest) bool { return t.everStoredRecords[id] })
	for _, id := range dropped {
		t.garbageCollectedRecords[id] = replaced[id] && !t.retainedForRollback(id, past, replaced)
	}
}

// ancestors returns the earlier deploy records that each included record replaces, directly or indirectly, and the set
// of all those records.
func (t *faultTrial) ancestors(include func(perigee.Digest) bool) (past map[perigee.Digest][]perigee.Digest, replaced map[perigee.Digest]bool) {
	past, replaced = map[perigee.Digest][]perigee.Digest{}, map[perigee.Digest]bool{}
	for id, c := range t.signedChanges {
		if !include(id) {
			continue
		}
		seen := map[perigee.Digest]bool{}
		for todo := slices.Clone(c.replacedRecords); len(todo) > 0; {
			old := todo[len(todo)-1]
			todo = todo[:len(todo)-1]
			if !seen[old] {
				seen[old] = true
				todo = append(todo, t.signedChanges[old].replacedRecords...)
			}
		}
		past[id] = slices.Collect(maps.Keys(seen))
		maps.Copy(replaced, seen)
	}
	return past, replaced
}

// retainedForRollback reports whether the record of a replaced deploy must be retained for rollbacks. This is the case
// if no removal replaced it and it is within the history limit of one of the function's latest records.
func (t *faultTrial) retainedForRollback(id perigee.Digest, past map[perigee.Digest][]perigee.Digest, replaced map[perigee.Digest]bool) bool {
	mine, some := t.signedChanges[id], false
	for by, olds := range past {
		if !slices.Contains(olds, id) {
			continue
		}
		if t.signedChanges[by].revision.IsZero() {
			return false
		}
		if replaced[by] {
			continue
		}
		later := map[perigee.Digest]bool{}
		for _, old := range olds {
			o := t.signedChanges[old]
			isLater := cmp.Or(cmp.Compare(o.timestamp, mine.timestamp), bytes.Compare(old[:], id[:])) > 0
			if isLater && o.revision != t.signedChanges[by].revision {
				later[o.revision] = true
			}
		}
		some = some || (len(later) < retainedRevisions && !later[mine.revision] && mine.revision != t.signedChanges[by].revision)
	}
	return some
}

// describeConflictResolution serializes the winning and losing revisions of each function.
func describeConflictResolution(n *Node) string {
	b, err := json.Marshal(n.core.Desired().Functions)
	if err != nil {
		return err.Error()
	}
	return string(b)
}
