package replica

import (
	"errors"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// erasureDelay precedes each attempt to erase a deleted bucket. It lets the other members receive the deletion first.
const erasureDelay = time.Second

// scheduleErasure arranges a call of erase if one is needed. It works while the group sleeps.
func (g *Group) scheduleErasure() {
	if g.state.Erase == 0 || g.erasureDue {
		return
	}
	g.erasureDue = true
	time.AfterFunc(erasureDelay, func() {
		g.enqueue(func() {
			g.erasureDue = false
			if g.node == nil { // restart schedules it again
				return
			}
			if err := g.erase(); errors.Is(err, store.ErrDamaged) {
				g.reportDamage(g.db.Load(), err)
				return
			} else if err != nil {
				g.log.Debug("cannot erase a deleted bucket yet", "err", err)
			}
			g.scheduleErasure()
		})
	})
}

// erase removes the traces of a deleted bucket from this replica's files. Its values are also in the log, so that is
// compacted first. A member that is down meanwhile will need a snapshot.
func (g *Group) erase() error {
	db, next := g.db.Load(), g.state
	if next.Erase > next.Compacted {
		for id := range next.Config.Nodes {
			if g.isLeader() && g.isCurrent(id) && g.progress(id).Match < next.Erase {
				return errors.New("a member still needs the log")
			}
		}
		if g.heldAfter() < next.Erase && g.erasureWaits < maxErasureWaits {
			g.erasureWaits++
			return errors.New("a backup still needs the log")
		}
		g.erasureWaits = 0
		term, err := g.raftLog.Term(next.Erase)
		if err != nil {
			return err
		}
		next.Compacted, next.CompactedTerm = next.Erase, term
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
		return err
	}
	next.Erase = 0
	if err := db.Update(store.NoSync, func(tx *store.Tx) error { tx.SetMeta(stateRecord, next); return nil }); err != nil {
		return err
	}
	g.state = next
	return nil
}
