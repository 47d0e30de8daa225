package objectmove

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// releaseDelay exceeds the permitted difference between clocks. So a restore of all cells to one time cannot find the
	// source after Release and the destination before Adopt.
	releaseDelay = 2 * time.Second
	// laggingWait is how long a sealed copy is kept for a replica of the destination that lacks the move. A forced promotion of
	// that replica would otherwise lose the whole object instead of its latest writes.
	laggingWait = time.Hour

	// reservationWait is how long the destination waits before it asks what has become of a reservation.
	reservationWait = 15 * time.Second
	// copyWait is how long an incomplete copy waits for its next part.
	copyWait = 2 * time.Minute
)

// departures finishes the moves of the sealed objects on one route. A new leader starts again from the rows.
type departures struct {
	*Cell
	route      store.Route
	generation uint64

	lastEpoch uint64     // the objects up to this epoch are adopted
	waiting   []handover // those of them that are not released yet, oldest first
}

// handover is a batch of objects that have been adopted.
type handover struct {
	firstEpoch, lastEpoch uint64
	at                    time.Time
	adopted, pointed      uint64 // the log indexes at the destination and at the directory; pointed is 0 before Point
}

func (d *departures) step() (time.Duration, error) {
	var state store.Ownership
	var rows []store.Owner
	err := d.cfg.Group.View(func(tx *store.Tx) error {
		state, rows = tx.Ownership(), take(tx.SealedOwners(d.route, d.lastEpoch), store.MaxOwnerBatch)
		return nil
	})
	if err != nil || state.Generation != d.generation || len(rows)+len(d.waiting) == 0 {
		return finished, err
	}
	if len(rows) > 0 {
		if err := d.handOver(rows); err != nil {
			return pollPause, err
		}
	}
	err = d.point()
	if err == nil && time.Since(d.waiting[0].at) >= releaseDelay && !state.IsHeld(d.cfg.Group.Now()) {
		err = d.release()
	}
	if len(rows) == store.MaxOwnerBatch {
		return 0, err
	}
	return pollPause, err
}

// handOver commits Adopt. Point is separate, so that objects arrive even while their directory is unreachable.
func (d *departures) handOver(rows []store.Owner) error {
	resp, err := d.commitIn(d.ctx, d.route.Peer, store.OpAdopt, store.OwnerOp{Generation: d.generation, Objects: rows})
	if err != nil {
		return err
	}
	d.lastEpoch = rows[len(rows)-1].Epoch
	h := handover{firstEpoch: rows[0].Epoch, lastEpoch: d.lastEpoch, at: time.Now(), adopted: resp.Index}
	switch d.route.Directory {
	case d.route.Peer: // Adopt has recorded the location
		h.pointed = resp.Index
	case d.number: // Seal has
		_, h.pointed = d.cfg.Group.Progress()
	}
	d.waiting = append(d.waiting, h)
	return nil
}

// point commits Point for the batches that lack it.
func (d *departures) point() error {
	for i := range d.waiting {
		h := &d.waiting[i]
		if h.pointed != 0 {
			continue
		}
		resp, err := d.commitFor(*h, d.route.Directory, store.OpPoint)
		if err != nil {
			return err
		}
		h.pointed, h.at = resp.Index, time.Now()
	}
	return nil
}

// release deletes the copies whose moves are in the backups of the destination and the directory.
func (d *departures) release() error {
	cells, err := d.askAll(slices.Compact([]uint16{d.route.Peer, d.route.Directory}), &Request{Verb: Describe})
	if err != nil {
		return err
	}
	for _, resp := range cells {
		if !resp.State.AllowsMoves() || resp.State.Generation != d.generation { // its log may be another one
			return errReconciling
		}
	}
	destination, directory := cells[d.route.Peer], cells[d.route.Directory]
	for ; len(d.waiting) > 0; d.waiting = d.waiting[1:] {
		h := d.waiting[0]
		if age := time.Since(h.at); age < releaseDelay || (destination.Lagging && age < laggingWait) {
			break
		}
		if destination.BackedUp < h.adopted || directory.BackedUp < h.pointed {
			break
		}
		if _, err := d.commitFor(h, d.number, store.OpRelease); err != nil {
			return err
		}
	}
	return nil
}

// commitFor commits a step in a cell for the objects of a batch that are still sealed.
func (d *departures) commitFor(h handover, cell uint16, kind store.OpKind) (*Response, error) {
	op := store.OwnerOp{Generation: d.generation, Peer: d.route.Peer}
	err := d.cfg.Group.View(func(tx *store.Tx) error {
		for o := range tx.SealedOwners(d.route, h.firstEpoch-1) {
			if o.Epoch > h.lastEpoch {
				break
			}
			op.Objects = append(op.Objects, store.Owner{Object: o.Object, Epoch: o.Epoch})
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for ; len(op.Objects) > store.MaxOwnerBatch; op.Objects = op.Objects[store.MaxOwnerBatch:] { // a reconciliation seals many in one epoch
		part := op
		part.Objects = op.Objects[:store.MaxOwnerBatch]
		if _, err := d.commitIn(d.ctx, cell, kind, part); err != nil {
			return nil, err
		}
	}
	return d.commitIn(d.ctx, cell, kind, op)
}

// resolveArrivals deletes the abandoned copies from a source, and settles its overdue reservations.
func (c *Cell) resolveArrivals(source uint16) (time.Duration, error) {
	var state store.Ownership
	var abandoned []store.Arrival
	var overdue []store.Owner
	pause := finished
	err := c.cfg.Group.View(func(tx *store.Tx) error {
		state = tx.Ownership()
		for a := range tx.Arrivals(source) {
			pause = reservationWait / 3
			switch age := c.cfg.Group.Now().Sub(a.Touched).Abs(); { // an earlier leader's clock may have been ahead
			case a.Copy <= state.Generation, a.Ticket == 0 && age > copyWait:
				abandoned = append(abandoned, a)
			case a.Ticket != 0 && age > reservationWait:
				overdue = append(overdue, store.Owner{Object: a.Object, Ticket: a.Ticket})
			}
			if len(abandoned)+len(overdue) == store.MaxOwnerBatch {
				pause = 0
				break
			}
		}
		return nil
	})
	if err != nil || !state.AllowsMoves() {
		return finished, err
	}
	for _, a := range abandoned {
		op := store.OwnerOp{
			Generation: state.Generation,
			Copy:       a.Copy,
			Objects:    []store.Owner{{Object: a.Object, Ticket: a.Ticket}},
		}
		if _, err := c.commit(store.OpDiscard, op); err != nil {
			return pause, err
		}
	}
	if len(overdue) > 0 {
		err = c.cancel(source, store.OwnerOp{Generation: state.Generation, Peer: c.number, Objects: overdue})
	}
	return pause, err
}

// cancel has the source refuse some tickets. It adopts the objects for which that came too late, and discards the others.
func (c *Cell) cancel(source uint16, op store.OwnerOp) error {
	if _, err := c.revive(source); err != nil { // it may have retired before it heard of the reservation
		return err
	}
	resp, err := c.commitIn(c.ctx, source, store.OpRefuse, op)
	if err != nil {
		return err
	}
	if len(resp.Rows) != len(op.Objects) {
		return errIncomplete
	}
	if err := c.adoptSealed(op.Generation, resp.Rows); err != nil {
		return err
	}
	_, err = c.commit(store.OpDiscard, op)
	return err
}
