package objectmove

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee/storage/store"
)

// maxReserving limits the batches of new objects whose reservations are being committed. Further objects collect in the next
// batch meanwhile. No batch waits for the round trip of another.
const maxReserving = 4

type placements struct {
	reserving chan struct{}

	mu   sync.Mutex                 // guards open and its batches
	open map[uint16]*placementBatch // the batches that still take objects, by directory
}

type placementBatch struct {
	directory uint16
	objects   []store.Owner

	done chan struct{}
	// These are valid once done is closed.
	rows []store.Owner // the directory's row for each object
	err  error
}

// Place brings an object to this cell if it is new: its directory owns it, and it is neither stored nor in use. It returns
// the cell that has the object afterwards, which for any other cell is only a hint.
func (c *Cell) Place(ctx context.Context, object string, p store.Placement) (cell uint16, err error) {
	owned, err := c.AwaitOwns(ctx, object)
	elsewhere, ok := errors.AsType[*ElsewhereError](err)
	switch {
	case err == nil && p.Fixed && owned == Ownership{}:
		return c.number, c.setPlacement(object, p)
	case !ok:
		return c.number, err
	case elsewhere.Known:
		return elsewhere.Cell, nil
	}
	if err := c.cfg.Rules.Admit(object, 0); err != nil {
		return 0, err
	}
	b, index := c.enqueue(store.Owner{Object: object, Directory: elsewhere.Cell, Placement: p})
	select {
	case <-b.done:
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
	switch {
	case b.err != nil:
		return 0, b.err
	case b.rows[index].HasLeft():
		return b.rows[index].Location, nil
	}
	return b.directory, nil
}

func (c *Cell) enqueue(o store.Owner) (b *placementBatch, index int) {
	p := &c.placements
	p.mu.Lock()
	defer p.mu.Unlock()
	b = p.open[o.Directory]
	if b == nil || len(b.objects) == store.MaxOwnerBatch {
		b = &placementBatch{directory: o.Directory, done: make(chan struct{})}
		p.open[o.Directory] = b
		go c.placeBatch(b)
	}
	b.objects = append(b.objects, o)
	return b, len(b.objects) - 1
}

func (c *Cell) placeBatch(b *placementBatch) {
	defer close(b.done)
	p := &c.placements
	p.reserving <- struct{}{}
	reserved := sync.OnceFunc(func() { <-p.reserving })
	defer reserved()
	p.mu.Lock()
	if p.open[b.directory] == b {
		delete(p.open, b.directory)
	}
	p.mu.Unlock()
	b.err = c.inGeneration(func(generation uint64) error {
		ticket, err := c.commit(store.OpReserve, store.OwnerOp{Generation: generation, Peer: b.directory, Objects: b.objects})
		reserved()
		if err != nil {
			return err
		}
		claim := store.OwnerOp{Generation: generation, Peer: c.number, Objects: withTicket(b.objects, ticket)}
		resp, err := c.commitIn(c.ctx, b.directory, store.OpSeal, claim)
		if err != nil {
			return err
		}
		if len(resp.Rows) != len(b.objects) {
			return errIncomplete
		}
		b.rows = resp.Rows
		return c.adoptSealed(generation, resp.Rows)
	})
}

var errIncomplete = errors.New("the response of another cell is incomplete")

// withTicket returns the argument of OpSeal.
func withTicket(objects []store.Owner, ticket uint64) (reserved []store.Owner) {
	for _, o := range objects {
		reserved = append(reserved, store.Owner{Object: o.Object, Directory: o.Directory, Ticket: ticket})
	}
	return reserved
}

// adoptSealed adopts the objects that another cell's rows give to this one.
func (c *Cell) adoptSealed(generation uint64, rows []store.Owner) error {
	rows = slices.DeleteFunc(slices.Clone(rows), func(o store.Owner) bool { return o.State != store.Sealed || o.Peer != c.number })
	if len(rows) == 0 {
		return nil
	}
	_, err := c.commit(store.OpAdopt, store.OwnerOp{Generation: generation, Objects: rows})
	return err
}

// serveClaim seals the new objects among those that another cell has reserved, and returns the rows of all.
func (c *Cell) serveClaim(op store.OwnerOp) ([]store.Owner, error) {
	claimed := op.Objects
	op.Objects, op.Header = nil, nil
	err := c.cfg.Group.View(func(tx *store.Tx) error {
		state := tx.Ownership()
		if !state.AllowsMoves() || state.Generation != op.Generation {
			return errOtherGeneration
		}

		for _, o := range claimed {
			row := tx.Owner(o.Object)
			directory, err := c.cfg.Rules.Directory(o.Object) // the sender may not know of a directory yet
			bornHere := err == nil && directory == c.number
			mayLeave := !row.HasLeft() && !row.Placement.Fixed
			if bornHere && mayLeave && tx.Database(o.Object) == nil {
				op.Objects = append(op.Objects, o)
				c.checkTicket(state, op.Peer, o.Ticket)
			}
		}
		return nil
	})

	if err == nil && !c.backlogged.Load() {
		err = c.commitIfIdle(store.OpSeal, op)
	}
	if err != nil {
		return nil, err
	}
	return c.rowsOf(claimed)
}

// setPlacement records why an object stays in this cell.
func (c *Cell) setPlacement(object string, p store.Placement) error {
	directory, err := c.cfg.Rules.Directory(object)
	if err != nil {
		return err
	}
	generation, err := c.generation()
	if err != nil {
		return err
	}
	_, err = c.commit(store.OpSetPlacement, store.OwnerOp{Generation: generation, Objects: []store.Owner{{Object: object, Directory: directory, Placement: p}}})
	if err == nil {
		_, err = c.Owns(object) // it may have left meanwhile
	}
	return err
}
