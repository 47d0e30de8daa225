package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/record"
)

const (
	faultDuration     = 20 * time.Second // how long a trial has faults
	retainedRevisions = 2                // revisions retained per function; low, to exercise garbage collection
	convergeTimeout   = time.Minute      // time allowed for convergence after the faults
)

// TrialResult is the result of a trial. Lost, Resurrected, Diverged and DifferentWinners should be empty.
type TrialResult struct {
	Acked            int      // deploys that were acknowledged
	Refused          int      // deploys rejected because of clock skew
	Lost             []string // acknowledged records that are missing from a node but are not obsolete
	Resurrected      []string // replaced pointers that became effective again on a node
	Collected        int      // garbage-collected pointers
	Diverged         []string // nodes whose final records differ from the first node's
	DifferentWinners []string // nodes that resolve conflicts differently from the first node
	Trace            uint64
}

// RunFaultTrial deploys during partitions, packet loss, crashes and clock skew. It then heals all faults and checks the
// invariants. The seed determines the whole run.
func RunFaultTrial(seed uint64) (TrialResult, error) {
	var v TrialResult
	w, err := New(Config{Seed: seed, Nodes: 5 + int(seed%5), Regions: Regions[:3+seed%4], Loss: 0.05, Skew: 400 * time.Millisecond, History: retainedRevisions})
	if err != nil {
		return v, err
	}
	if seed%3 == 0 { // a node with a badly skewed clock must neither acknowledge writes nor cause damage
		w.nodes[w.rng.IntN(len(w.nodes))].clockSkew = time.Duration(w.rng.Int64N(int64(20*time.Second))) - 10*time.Second
	}
	t := &trial{World: w, verdict: &v, signedChanges: map[perigee.Digest]pointerChange{}, everHeld: map[perigee.Digest]bool{}, collected: map[perigee.Digest]bool{}}
	w.onStored = func(*Node) { t.recordCollectedPointers() }
	t.after(0, t.deploy)
	t.after(0, t.partition)
	t.after(0, t.crash)
	w.Run(faultDuration)
	t.faultsEnded = true
	w.blocked = nil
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
	v.Trace = w.Trace()
	return v, nil
}

type trial struct {
	*World
	verdict       *TrialResult
	faultsEnded   bool
	signedChanges map[perigee.Digest]pointerChange // all signed pointers, acknowledged or not
	err           error

	everHeld  map[perigee.Digest]bool // pointers that some node has held
	collected map[perigee.Digest]bool // pointers that all nodes dropped while no stored head needed them
}

// pointerChange describes a deploy, rollback or removal.
type pointerChange struct {
	function string
	at       record.HLC
	revision perigee.Digest // zero = removed
	replaces []perigee.Digest
	acked    bool
}

// afterRandomDelay schedules f after a random delay with the given mean.
func (t *trial) afterRandomDelay(mean time.Duration, f func()) {
	t.after(time.Duration(t.rng.ExpFloat64()*float64(mean)), func() {
		if !t.faultsEnded {
			f()
		}
	})
}

// deploy deploys one of only a few functions, in order to cause conflicts.
func (t *trial) deploy() {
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
	c, err := decodePointer(ptr)
	if err != nil {
		t.err = err
		return
	}
	t.signedChanges[record.ID(ptr)] = c
	n.Submit(records, func(o gossip.Outcome) {
		if o.Err != nil {
			t.verdict.Refused++
			return
		}
		t.verdict.Acked++
		c.acked = true
		t.signedChanges[record.ID(ptr)] = c
	})
}

// signRandomChange signs a deploy, or occasionally a removal or rollback.
func (t *trial) signRandomChange(n *Node, function string) ([][]byte, error) {
	chance := t.rng.IntN(12)
	fn := n.core.Desired().Functions[function]
	switch {
	case chance == 0:
		return n.signPointer(function, perigee.Digest{})
	case chance == 1 && fn != nil && len(fn.Kept) > 0:
		want := fn.Kept[t.rng.IntN(len(fn.Kept))].ID
		for _, c := range t.signedChanges {
			if record.RevisionID(c.revision) == want {
				return n.signPointer(function, c.revision)
			}
		}
	}
	return n.deploy(function)
}

// decodePointer decodes a pointer record.
func decodePointer(raw []byte) (c pointerChange, err error) {
	rec, err := record.Decode(raw)
	if err != nil {
		return c, err
	}
	body, err := rec.Open()
	if err != nil {
		return c, err
	}
	p := body.(*record.Pointer)
	return pointerChange{function: p.Function, at: rec.HLC, revision: p.Revision, replaces: append(rec.Parents, p.Past...)}, nil
}

// partition splits the cluster at random, sometimes in one direction only, and schedules the healing.
func (t *trial) partition() {
	defer t.afterRandomDelay(5*time.Second, t.partition)
	side := map[*Node]bool{}
	for _, n := range t.nodes {
		side[n] = t.rng.IntN(2) == 0
	}
	oneWay := t.rng.IntN(4) == 0
	t.blocked = func(from, to *Node) bool { return side[from] && !side[to] || !oneWay && !side[from] && side[to] }
	t.afterRandomDelay(3*time.Second, func() { t.blocked = nil })
}

// crash kills a random node and restarts it a few seconds later.
func (t *trial) crash() {
	defer t.afterRandomDelay(3*time.Second, t.crash)
	n := t.nodes[t.rng.IntN(len(t.nodes))]
	if n.core == nil {
		return
	}
	n.kill()
	t.afterRandomDelay(2*time.Second, func() { t.restartNode(n) })
}

func (t *trial) restartNode(n *Node) {
	if n.core == nil {
		if err := n.start(); err != nil {
			t.err = err
		}
	}
}

func (t *trial) converged() bool {
	for _, n := range t.nodes {
		if n.core.Root() != t.nodes[0].core.Root() {
			return false
		}
	}
	return true
}

// checkInvariants adds divergence, lost deploys and resurrected pointers to the verdict.
func (t *trial) checkInvariants() {
	first := t.nodes[0]
	want := describeWinners(first)
	for _, n := range t.nodes {
		if n.core.Root() != first.core.Root() {
			t.verdict.Diverged = append(t.verdict.Diverged, string(n.id))
		}
		if describeWinners(n) != want {
			t.verdict.DifferentWinners = append(t.verdict.DifferentWinners, string(n.id))
		}
	}
	past, replaced := t.ancestors(func(id perigee.Digest) bool { return t.signedChanges[id].acked || first.core.Holds(id) })
	for id, c := range t.signedChanges {
		needed := c.acked && (!replaced[id] || !t.collected[id] && t.retainedForRollback(id, past, replaced))
		for _, n := range t.nodes {
			head := slices.Contains(n.core.Heads(c.function), id)
			what := fmt.Sprintf("%s of %s on %s", id, c.function, n.id)
			switch {
			case head && replaced[id]:
				t.verdict.Resurrected = append(t.verdict.Resurrected, what)
			case needed && (!replaced[id] && !head || !n.core.Holds(id) || !c.revision.IsZero() && !n.core.Holds(c.revision)):
				t.verdict.Lost = append(t.verdict.Lost, what)
			case c.acked && !needed && !n.core.Holds(id):
				t.verdict.Collected++
			}
		}
	}
}

// recordCollectedPointers records pointers that were collected correctly. A node that is behind can later store a conflicting head whose
// history includes such a pointer. No node could have known that, so the final graph alone would report a false loss.
func (t *trial) recordCollectedPointers() {
	var dropped []perigee.Digest
	for id := range t.signedChanges {
		if slices.ContainsFunc(t.nodes, func(n *Node) bool { return n.core != nil && n.core.Holds(id) }) {
			t.everHeld[id] = true
			delete(t.collected, id) // a restarted node can bring it back
		} else if t.everHeld[id] && !t.collected[id] {
			dropped = append(dropped, id)
		}
	}
	if len(dropped) == 0 {
		return
	}
	past, replaced := t.ancestors(func(id perigee.Digest) bool { return t.everHeld[id] })
	for _, id := range dropped {
		t.collected[id] = replaced[id] && !t.retainedForRollback(id, past, replaced)
	}
}

// ancestors returns the ancestors of each included pointer, and the set of all those ancestors.
func (t *trial) ancestors(include func(perigee.Digest) bool) (past map[perigee.Digest][]perigee.Digest, replaced map[perigee.Digest]bool) {
	past, replaced = map[perigee.Digest][]perigee.Digest{}, map[perigee.Digest]bool{}
	for id, c := range t.signedChanges {
		if !include(id) {
			continue
		}
		seen := map[perigee.Digest]bool{}
		for todo := slices.Clone(c.replaces); len(todo) > 0; {
			old := todo[len(todo)-1]
			todo = todo[:len(todo)-1]
			if !seen[old] {
				seen[old] = true
				todo = append(todo, t.signedChanges[old].replaces...)
			}
		}
		past[id] = slices.Collect(maps.Keys(seen))
		maps.Copy(replaced, seen)
	}
	return past, replaced
}

// retainedForRollback reports whether a replaced pointer must be retained for rollbacks. This is the case if no removal
// replaced it and it is within the history limit of some head.
func (t *trial) retainedForRollback(id perigee.Digest, past map[perigee.Digest][]perigee.Digest, replaced map[perigee.Digest]bool) bool {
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
			if o := t.signedChanges[old]; o.at > mine.at && o.revision != t.signedChanges[by].revision {
				later[o.revision] = true
			}
		}
		some = some || len(later) < retainedRevisions && !later[mine.revision] && mine.revision != t.signedChanges[by].revision
	}
	return some
}

// describeWinners serializes the winning and losing revisions of each function.
func describeWinners(n *Node) string {
	b, err := json.Marshal(n.core.Desired().Functions)
	if err != nil {
		return err.Error()
	}
	return string(b)
}
