package objectmove

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A vacant cell that has been idle for long enough retires in three steps:
//
//  1. It checks that no other cell needs it to finish a move.
//  2. Close is the decision. It applies only if the cell is still vacant, and every later write or move fails.
//  3. Cell 0 records that this Raft group has retired, and its replicas delete themselves.
//
// Any leader of a closed cell resumes at step 3. An ID may still name the cell. Its object has stored nothing, so a new, empty
// cell with the same number serves it correctly.

// idleCheckInterval separates two looks at a vacant cell. They read nothing until it has been idle for long enough.
const idleCheckInterval = 2 * time.Second

// Lifecycle connects a cell to the registry of its function.
type Lifecycle interface {
	// RetireAfter returns how long the cell must be vacant and idle. It returns false if the cell must stay for now, which
	// includes the time during which Instances.InUse reports any object.
	RetireAfter() (time.Duration, bool)
	// Retire takes this cell, which is closed, out of the registry.
	Retire(context.Context) error
	// Revive creates another cell again if it has retired, and reports whether it had.
	Revive(ctx context.Context, cell uint16) (bool, error)
}

// errClosed makes callers try again, until the cell is gone.
var errClosed = fmt.Errorf("the cell is retiring: %w", replica.ErrNotLeader)

// CheckOpen fails with replica.ErrNotLeader if the cell has closed.
func (c *Cell) CheckOpen() error {
	state, err := c.state()
	if state.Closed {
		return errClosed
	}
	return err
}

// retirement is the job of a vacant cell.
type retirement struct {
	*Cell
	idleSince time.Time
}

func (r *retirement) step() (time.Duration, error) {
	switch {
	case !r.vacant.Load():
		return finished, nil
	case r.seen.Load().Closed:
	case !r.isDue():
		return idleCheckInterval, nil
	case r.isNeeded() || !r.close(): // the cell goes on working, so there is nothing to report
		return min(time.Since(r.idleSince)/4, time.Minute), nil
	}
	return pollPause, r.cfg.Lifecycle.Retire(r.ctx)
}

func (r *retirement) isDue() bool {
	wait, ok := r.cfg.Lifecycle.RetireAfter()
	if r.used.Swap(false) || !ok {
		r.idleSince = time.Now()
		return false
	}
	return time.Since(r.idleSince) >= wait
}

// isNeeded reports whether another cell may depend on this one. So may a lagging replica, if it is promoted.
func (r *retirement) isNeeded() bool {
	members, err := r.cfg.Peers.Members(r.ctx)
	if err != nil || (members[0] == r.number && len(members) > 1) { // a directory goes last
		return true
	}
	cells, err := r.askAll(members, &Request{Verb: Describe, Partners: true})
	if err != nil {
		return true
	}
	for _, resp := range cells {
		if resp.Lagging || needsReconciliation(resp.State) || slices.Contains(resp.Partners, r.number) {
			return true
		}
	}
	return false
}

// close commits Close unless the cell was used meanwhile. An object that stores nothing has no row, so that takes a fence.
func (r *retirement) close() bool {
	r.closing.Store(true)
	defer r.lift()
	defer r.closing.Store(false)
	if !r.isDue() {
		return false
	}
	_, err := r.commit(store.OpClose, store.OwnerOp{})
	return err == nil
}

func (c *Cell) revive(cell uint16) (bool, error) {
	if c.cfg.Lifecycle == nil {
		return false, nil
	}
	return c.cfg.Lifecycle.Revive(c.ctx, cell)
}

// requireDirectory ends a reconciliation if a restored cell has an object whose directory has retired. That cell must take
// part, or the object would get a second owner when it comes back.
func (r *reconciliation) requireDirectory(rows map[uint16]store.Owner) error {
	for _, o := range rows {
		if _, isMember := r.states[o.Directory]; isMember {
			continue
		}
		revived, err := r.revive(o.Directory)
		if err != nil {
			return err
		}
		if revived {
			return errNewCell
		}
	}
	return nil
}

// checkTicket has hasStaleRefusals evaluated if this cell refuses a ticket.
func (c *Cell) checkTicket(state store.Ownership, from uint16, ticket uint64) {
	if ticket <= state.Refused[from] {
		c.suspect()
	}
}

// hasStaleRefusals reports whether a cell refuses tickets that another one has yet to issue. The successor of a retired cell
// avoids that by counting from the present time, unless a wrong clock or an earlier release has founded one of the two.
func hasStaleRefusals(cells map[uint16]*Response) bool {
	for _, resp := range cells {
		for number, ticket := range resp.State.Refused {
			if other := cells[number]; other != nil && ticket > other.State.Clock {
				return true
			}
		}
	}
	return false
}
