package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// A restore sets all of a function's cells aside, each on its own nodes. Copies with the same replica.Note.Era belong together,
// so an operator reinstates or discards them all by naming that of cell 0.

// locatedCopy is a set-aside copy on any node.
type locatedCopy struct {
	AsideCopy
	node perigee.NodeID
}

// copiesOfEra asks all nodes for a function's copies of an era, and returns the most recent first. complete is set if all
// nodes have answered.
func (s *CellService) copiesOfEra(ctx context.Context, function string, era int64) (copies []locatedCopy, complete bool) {
	ctx, cancel := context.WithTimeout(ctx, failoverWait)
	defer cancel()
	v := s.cfg.View()
	nodes := slices.DeleteFunc(v.Observed.ByID(), func(p *perigee.Peer) bool { return v.Desired.Revoked[p.ID] })
	reports, errs := make([]Report, len(nodes)), make([]error, len(nodes))
	var asking sync.WaitGroup
	for i, p := range nodes {
		asking.Go(func() { reports[i], errs[i] = s.groups.reportOf(ctx, p.ID, function) })
	}
	asking.Wait()
	for i, r := range reports {
		for _, c := range r.SetAside {
			if c.Note.Era == era {
				copies = append(copies, locatedCopy{c, nodes[i].ID})
			}
		}
	}
	slices.SortStableFunc(copies, func(a, b locatedCopy) int {
		return cmp.Or(cmp.Compare(b.Note.Group, a.Note.Group), compareBool(a.Note.Forked, b.Note.Forked), cmp.Compare(b.Note.Applied, a.Note.Applied))
	})
	return copies, cmp.Or(errs...) == nil
}

// reinstateCells brings back the cells that await their data since this node has reinstated cell 0 from a copy of an era.
func (s *CellService) reinstateCells(ctx context.Context, function string, era int64) error {
	g := s.groups.ReplicaOf(s.cfg.View(), function)
	if g == nil || g.Status().Settings.Era() == era {
		return nil
	}
	copies, _ := s.copiesOfEra(ctx, function, era)
	cells := g.Status().Settings.Cells.Ready()
	errs := make([]error, len(cells))
	var all sync.WaitGroup
	for i, cell := range cells {
		all.Go(func() {
			key := Key{function, cell.Number}
			if err := s.reinstateCell(ctx, key, cell.Group, copies); err != nil {
				errs[i] = fmt.Errorf("the state of %s was reinstated, but not yet its cell %s: %w; find its copy with `perigee status` and run `perigee state reinstate %[2]s NODE/COPY`, or give it up with `perigee state reset %[2]s`", function, key, err)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// reinstateCell uses the most recent copy of a cell, once that copy's node knows the entry with the ID group.
func (s *CellService) reinstateCell(ctx context.Context, key Key, group uint64, copies []locatedCopy) error {
	i := slices.IndexFunc(copies, func(c locatedCopy) bool { return c.Function == key.String() })
	switch {
	case i < 0:
		return errors.New("no running node has a copy from that time")
	case copies[i].node == s.cfg.Self.ID:
		return s.reinstateAfter(ctx, key, copies[i].ID, group)
	}
	_, err := RequestFromPeer(ctx, s.cfg.Control(copies[i].node), http.MethodPost, fmt.Sprintf("/state/reinstate/%s/%s?group=%d&revision=%s", key, copies[i].ID, group, url.QueryEscape(string(revisionOf(ctx)))), nil)
	return err
}

func (s *CellService) reinstateAfter(ctx context.Context, key Key, id string, group uint64) error {
	if s.awaitEntry(ctx, key, group).Group < group {
		return fmt.Errorf("%s has not received the records of %s", s.cfg.Self.ID, key.Function)
	}
	return s.groups.Reinstate(ctx, key, id)
}

// awaitEntry returns a cell's entry once it has at least the ID group, or gossip has had enough time.
func (s *CellService) awaitEntry(ctx context.Context, key Key, group uint64) perigee.Cell {
	ctx, cancel := context.WithTimeout(ctx, foundCellTimeout)
	defer cancel()
	for {
		entry, _ := key.entry(s.cfg.View())
		if entry.Group >= group || !backoff.Sleep(ctx, leaderPollInterval) {
			return entry
		}
	}
}

// discardCells deletes the copies of further cells from a past era, if no copy of cell 0 is left to reinstate them with. It
// keeps them while a cell awaits its data, because an unfinished Reinstate needs them.
func (s *CellService) discardCells(ctx context.Context, function string, era int64) error {
	v := s.cfg.View()
	if r := registryOf(v, function); r == nil || r.Since == era || slices.ContainsFunc(Cells(v, function), func(c Cell) bool { return c.Leader == "" }) {
		return nil
	}
	copies, complete := s.copiesOfEra(ctx, function, era)
	if !complete || slices.ContainsFunc(copies, func(c locatedCopy) bool { return c.Function == function }) {
		return nil
	}
	errs := make([]error, len(copies))
	for i, c := range copies {
		if c.node == s.cfg.Self.ID {
			errs[i] = s.groups.Discard(ctx, KeyNamed(c.Function), c.ID)
		} else {
			_, errs[i] = RequestFromPeer(ctx, s.cfg.Control(c.node), http.MethodPost, "/state/discard/"+c.Function+"/"+c.ID, nil)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("the copy was deleted, but not those of all its cells, which `perigee status` lists: %w", err)
	}
	return nil
}
