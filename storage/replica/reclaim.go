package replica

import (
	"context"
	"errors"

	"github.com/perigee-edge/perigee/storage/store"
)

// shortDiskLog replaces retainedLog on a short disk.
const shortDiskLog = 2 << 20

// Reclaim returns the spare part of the log and the unused pages to the file system. It keeps the entries that a member or
// a backup is waiting for. Requests proceed between its steps.
func (g *Group) Reclaim(ctx context.Context) error {
	err := g.call(ctx, g.shortenLog)
	for err == nil {
		err = g.call(ctx, g.reclaimStep)
	}
	if errors.Is(err, errReclaimed) {
		return nil
	}
	return err
}

var errReclaimed = errors.New("no more pages can be returned now")

func (g *Group) reclaimStep() error {
	more, err := g.db.Load().Reclaim()
	if err == nil && !more {
		return errReclaimed
	}
	return err
}

func (g *Group) shortenLog() error {
	if g.node == nil || g.fault != nil {
		return errReclaimed // the replica's own recovery returns its pages
	}

	next := g.state
	err := g.db.Load().Update(store.NoSync, func(tx *store.Tx) error {
		g.compact(tx, &next, shortDiskLog)
		if next.Compacted != g.state.Compacted {
			tx.SetMeta(stateRecord, next)
		}
		return nil
	})
	if err == nil {
		g.state = next
	}
	return err
}

// CanShrink reports whether deleting data would soon return space to the file system.
func (g *Group) CanShrink() bool { return g.Status().Fault == nil && !g.db.Load().HasLongReader() }

// UnusedBytes returns the space in this replica's file that Reclaim has yet to return.
func (g *Group) UnusedBytes() (int64, error) { return g.db.Load().UnusedBytes() }
