package objectmove

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// A reconciliation freezes the rows of all cells under a new generation, compares them object by object, corrects them, and
// thaws the cells. Those that have lost no commits serve their objects throughout. It can be interrupted at any point, because
// a frozen cell keeps asking for the next one.

const (
	rowsPerList = 4096
	maxExamples = 5
	// clockMargin leaves room for the tickets and epochs that cells issue between their description and their freeze.
	clockMargin = 1 << 20
)

var errNewCell = errors.New("a cell was created meanwhile")

func needsReconciliation(s store.Ownership) bool { return (!s.AllowsMoves() || s.Dropped) && !s.Closed }

// suspect has Run check whether the cells need a reconciliation.
func (c *Cell) suspect() {
	c.doubt.Store(true)
	c.wake()
}

// reconcileStep reconciles the cells, or asks the one that is responsible for it.
func (c *Cell) reconcileStep() (time.Duration, error) {
	state, err := c.state()
	doubt := c.doubt.Swap(false)
	if err != nil || (!doubt && !needsReconciliation(state)) {
		return finished, err
	}
	members, err := c.cfg.Peers.Members(c.ctx)
	switch {
	case err != nil:
	case members[0] == c.number:
		err = c.reconcile(members)
	default:
		_, err = c.ask(c.ctx, members[0], &Request{Verb: Reconcile})
	}
	if err != nil && doubt {
		c.doubt.Store(true)
	}
	return pollPause, err
}

// askAll sends a request to several cells at once.
func (c *Cell) askAll(cells []uint16, r *Request) (map[uint16]*Response, error) {
	responses, errs := make([]*Response, len(cells)), make([]error, len(cells))
	var asking sync.WaitGroup
	for i, cell := range cells {
		asking.Go(func() { responses[i], errs[i] = c.ask(c.ctx, cell, r) })
	}
	asking.Wait()
	byCell := map[uint16]*Response{}
	for i, cell := range cells {
		byCell[cell] = responses[i]
	}
	return byCell, cmp.Or(errs...)
}

// reconciliation is one attempt, on the leader of the first member.
type reconciliation struct {
	*Cell
	members    []uint16
	generation uint64
	before     map[uint16]*Response       // the members' descriptions before the freeze
	states     map[uint16]store.Ownership // the members' states while they are frozen
	corrected  int                        // the number of objects whose rows disagreed
	lost       int                        // the number of objects for which isSetBack holds
	examples   []string                   // the first of those
}

// reconcile makes one attempt at a reconciliation, if any cell needs it. This cell is members[0].
func (c *Cell) reconcile(members []uint16) error {
	cells, err := c.askAll(members, &Request{Verb: Describe}) // nothing is frozen while a cell is unreachable
	if err != nil {
		return err
	}

	// The time keeps a restore of all cells from repeating a generation.
	r := &reconciliation{
		Cell:       c,
		members:    members,
		before:     cells,
		generation: uint64(time.Now().UnixMicro()),
		states:     map[uint16]store.Ownership{},
	}

	// The new generation must exceed every generation, epoch and ticket that a cell has issued. State.Clock is an upper
	// bound of the last two. A refusal is stale if it covers tickets that the other cell has yet to issue, which would block
	// future moves to that cell.
	needed := hasStaleRefusals(cells)
	for _, resp := range cells {
		needed = needed || needsReconciliation(resp.State) || resp.State.Generation != cells[c.number].State.Generation
		r.generation = max(r.generation, resp.State.Generation+clockMargin, resp.State.Clock+clockMargin)
	}
	if !needed {
		return nil
	}

	namespaces, err := r.freeze()
	if err != nil {
		return err
	}
	for _, namespace := range namespaces {
		if err := r.compare(namespace); err != nil {
			return err
		}
	}
	if r.lost > 0 {
		c.cfg.Logger.Warn("objects that had moved to a restored, promoted or reinstated cell continue empty or from an earlier copy",
			"function", c.cfg.Group.Name(), "objects", r.lost, "examples", r.examples)
	}

	// Only the cell that leads the reconciliation records how many objects were set back.
	if _, err := c.commit(store.OpThaw, store.OwnerOp{Generation: r.generation, SetBack: r.lost}); err != nil {
		return err
	}
	if err := r.commitInAll(members[1:], store.OpThaw); err != nil {
		return err
	}
	c.cfg.Logger.Info("reconciled the objects of a function's cells", "function", c.cfg.Group.Name(), "cells", len(members), "corrected", r.corrected)
	return nil
}

func (r *reconciliation) commitInAll(cells []uint16, kind store.OpKind) error {
	_, err := r.askAll(cells, &Request{Verb: Commit, Op: store.Op{Kind: kind, Owners: &store.OwnerOp{Generation: r.generation}}})
	return err
}

// freeze stops all moves, and returns the namespaces of all cells.
func (r *reconciliation) freeze() (namespaces []string, err error) {
	for _, cells := range [][]uint16{r.members[:1], r.members[1:]} { // a deposed leader fails at its own cell
		if err := r.commitInAll(cells, store.OpFreeze); err != nil {
			return nil, err
		}
	}
	members, err := r.cfg.Peers.Members(r.ctx)
	if err != nil {
		return nil, err
	}
	if !slices.Equal(members, r.members) { // the new cell may have adopted objects
		return nil, errNewCell
	}
	cells, err := r.askAll(members, &Request{Verb: Describe})
	if err != nil {
		return nil, err
	}
	for cell, resp := range cells {
		if !resp.State.IsFrozenFor(r.generation) {
			return nil, errOtherGeneration
		}
		r.states[cell] = resp.State
		namespaces = append(namespaces, resp.Namespaces...)
	}
	slices.Sort(namespaces)
	return slices.Compact(namespaces), nil
}

// compare corrects the rows of a namespace, one range of IDs at a time.
func (r *reconciliation) compare(namespace string) error {
	for request := (&Request{Verb: List, Namespace: namespace}); ; {
		cells, err := r.askAll(r.members, request)
		if err != nil {
			return err
		}
		var last *store.Owner // every cell has listed its rows up to this one; nil if it has listed all
		rows := map[string]map[uint16]store.Owner{}
		for cell, resp := range cells {
			if !resp.State.IsFrozenFor(r.generation) {
				return errOtherGeneration
			}
			if n := len(resp.Rows); n == rowsPerList && (last == nil || resp.Rows[n-1].Object < last.Object) {
				last = &resp.Rows[n-1]
			}
			for _, o := range resp.Rows {
				if rows[o.Object] == nil {
					rows[o.Object] = map[uint16]store.Owner{}
				}
				rows[o.Object][cell] = o
			}
		}
		maps.DeleteFunc(rows, func(object string, _ map[uint16]store.Owner) bool { return last != nil && object > last.Object })
		if err := r.correct(rows); err != nil || last == nil {
			return err
		}
		request = &Request{Verb: List, Namespace: namespace, After: new(last.ID())}
	}
}

// correct commits the corrections for some objects, given the rows of each by cell.
func (r *reconciliation) correct(objects map[string]map[uint16]store.Owner) error {
	byCell := map[uint16][]store.Owner{}
	for object, rows := range objects {
		if err := r.requireDirectory(rows); err != nil {
			return err
		}
		if isSetBack(rows, r.states, r.before) {
			r.lost++
			r.examples = append(r.examples, strings.TrimPrefix(object, "~"))[:min(r.lost, maxExamples)]
		}
		corrections := decide(rows, r.states, r.generation)
		for cell, o := range corrections {
			byCell[cell] = append(byCell[cell], o)
		}
		r.corrected += min(len(corrections), 1)
	}
	for _, cell := range r.members {
		for batch := range slices.Chunk(byCell[cell], store.MaxOwnerBatch) {
			if _, err := r.commitIn(r.ctx, cell, store.OpCorrect, store.OwnerOp{Generation: r.generation, Objects: batch}); err != nil {
				return err
			}
		}
	}
	return nil
}
