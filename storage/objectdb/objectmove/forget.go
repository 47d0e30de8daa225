package objectmove

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// forgetStep sends idle, empty objects back to their directories, and deletes the rows of those that were born here.
func (c *Cell) forgetStep() (time.Duration, error) {
	const maxForgotten = 32 * store.MaxOwnerBatch
	var state store.Ownership
	byDirectory, count, pause := map[uint16][]store.Owner{}, 0, finished
	err := c.cfg.Group.View(func(tx *store.Tx) error {
		state = tx.Ownership()
		for o, since := range tx.EmptyOwners() {
			pause = c.cfg.ForgetAfter / 5
			if c.cfg.Group.Now().Sub(since) < c.cfg.ForgetAfter {
				break
			}
			if (o.Directory == c.number && state.IsHeld(c.cfg.Group.Now())) || c.cfg.Instances.InUse(o.Object) {
				continue
			}
			byDirectory[o.Directory] = append(byDirectory[o.Directory], store.Owner{Object: o.Object, Directory: o.Directory})
			count++
			if count == maxForgotten {
				pause = 0
				break
			}
		}
		return nil
	})
	if err != nil || !state.AllowsMoves() {
		return finished, err
	}
	for directory, objects := range byDirectory {
		err = cmp.Or(err, c.forget(state.Generation, directory, objects))
	}
	return pause, err
}

func (c *Cell) forget(generation uint64, directory uint16, objects []store.Owner) error {
	for batch := range slices.Chunk(objects, store.MaxOwnerBatch) {
		kind, op := store.OpForget, store.OwnerOp{Generation: generation, Peer: c.number, Objects: batch}
		if directory != c.number {
			reservation, err := c.commitIn(c.ctx, directory, store.OpReserve, op)
			if err != nil {
				return err
			}
			kind, op.Peer, op.Objects = store.OpSeal, directory, withTicket(batch, reservation.Number)
		}
		if err := c.commitIfIdle(kind, op); err != nil {
			return err
		}
	}
	return nil
}
