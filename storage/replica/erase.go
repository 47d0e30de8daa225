package replica

import (
	"cmp"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// erasureDelay precedes each attempt to erase deleted data. It lets the other members receive the deletion first, and lets one
// erasure cover many deletions.
const erasureDelay = time.Second

// Erased returns the index up to which the data that the log has deleted is gone from this replica's files.
func (g *Group) Erased() uint64 { return g.erased.Load() }

// scheduleErasure starts an erasure if one is needed. It works while the group sleeps.
func (g *Group) scheduleErasure() {
	switch {
	case g.state.Erase == 0:
		g.erased.Store(g.state.Applied)
	case !g.erasureDue:
		g.eraseLater(g.state.Erase)
	}
}

// eraseLater repeats erase until it is done. Later deletions wait for the next erasure, so that they cannot postpone this one.
func (g *Group) eraseLater(index uint64) {
	g.erasureDue = true
	time.AfterFunc(erasureDelay, func() {
		g.enqueue(func() {
			g.erasureDue = false
			if g.node == nil { // restart schedules it again
				return
			}
			switch err := g.erase(index); {
			case errors.Is(err, store.ErrDamaged):
				g.reportDamage(g.db.Load(), err)
			case err != nil:
				g.log.Debug("cannot erase deleted data yet", "err", err)
				g.eraseLater(index)
			default:
				g.erased.Store(index)
				g.scheduleErasure()
			}
		})
	})
}

// erase removes the traces of the data that was deleted up to an index from this replica's files. Its values are also in the
// log, so that is compacted first. A member that is down meanwhile will need a snapshot.
func (g *Group) erase(index uint64) error {
	db, next := g.db.Load(), g.state
	if index > next.Compacted {
		if err := g.checkLogUnneeded(index); err != nil {
			return err
		}
		term, err := g.raftLog.Term(index)
		if err != nil {
			return err
		}
		next.Compacted, next.CompactedTerm = index, term
		if err := db.Update(store.NoSync, func(tx *store.Tx) error {
			tx.DeleteLog(0, next.Compacted)
			tx.SetMeta(stateRecord, next)
			return nil
		}); err != nil {
			return err
		}
		g.state = next
	}

	if done, err := db.Erase(); !done {
		return cmp.Or(err, errors.New("the files need another step"))
	}
	if next.Erase > index {
		return nil
	}
	next.Erase = 0
	if err := db.Update(store.NoSync, func(tx *store.Tx) error { tx.SetMeta(stateRecord, next); return nil }); err != nil {
		return err
	}
	g.state = next
	return nil
}

// checkLogUnneeded returns an error if the log up to an index should be kept for now. Without that, frequent erasures would
// outdate each snapshot before its receiver has caught up.
func (g *Group) checkLogUnneeded(index uint64) error {
	awaited := g.heldAfter() < index
	for id := range g.state.Config.Nodes {
		if !g.isLeader() || g.progress(id).Match >= index {
			continue
		}
		if g.isCurrent(id) {
			return errors.New("a member still needs the log")
		}
		awaited = awaited || g.receivesEntries(id)
	}

	if awaited && g.erasureWaits < maxErasureWaits {
		g.erasureWaits++
		return errors.New("a backup, or a member that is catching up, still needs the log")
	}
	g.erasureWaits = 0
	return nil
}
