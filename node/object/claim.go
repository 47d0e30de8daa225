package object

import (
	"context"
	"errors"

	"github.com/perigee-edge/perigee/storage/objectdb"
)

// A call that waited for the claim of an existing object would travel to its directory twice. So a call with an offer and a
// claimant only starts the claim, and goes on to the directory at once. That cell runs the call if the object exists. Otherwise
// it redirects the call to the claimant, where it waits for the rest of the claim.

// claim is a cell's attempt to get a new object from its directory.
type claim struct {
	done chan struct{}

	// These are valid once done is closed.
	cell uint16
	err  error
}

// claimantLocked returns callHead.claimant for an offer to a cell. Without a connection to the directory that is nil, because
// connecting takes as long as the claim, and can happen meanwhile.
func (r *router) claimantLocked(cell, directory uint16) *uint16 {
	l := r.linkLocked(directory)
	if l.isReadyLocked() {
		return &cell
	}
	l.startDialLocked()
	return nil
}

// startClaim claims an object in the background. Only the object's goroutine may call it, and only if no claim is running.
func (t *term) startClaim(ref objectdb.Ref, offer objectdb.Placement) *claim {
	c := &claim{done: make(chan struct{})}
	t.claims.Store(ref, c)
	t.running.Go(func() {
		defer close(c.done)
		defer t.claims.Delete(ref)
		ctx, cancel := context.WithTimeout(t.admitting, placeTimeout)
		defer cancel()
		c.cell, c.err = t.service.cfg.Store.Place(ctx, t.group, ref, t.service.locality.PlacementIn(t.key, offer))
		if c.err != nil {
			t.service.cfg.Logger.Debug("cannot place a Durable Object", "cell", t.key, "err", c.err)
		}
	})
	return c
}

// runningClaim returns nil if the object has none.
func (t *term) runningClaim(ref objectdb.Ref) *claim {
	entry, _ := t.claims.Load(ref)
	c, _ := entry.(*claim)
	return c
}

// isClaimable reports whether a call's claimant can get an object from this cell, provided that the object is not in use.
func (t *term) isClaimable(ref objectdb.Ref, head *callHead) bool {
	if head.claimant == nil || *head.claimant == t.key.Cell {
		return false
	}

	owned, err := t.service.cfg.Store.Owns(t.group, ref)
	isNewAndMovable := err == nil && !owned.Stored && !owned.Fixed
	return errors.Is(err, objectdb.ErrMoving) || isNewAndMovable
}
