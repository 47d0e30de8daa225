package objectmove

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// partsInFlight bounds the memory of a move. A part has about half a megabyte.
	partsInFlight = 8
	// maxRounds limits the attempts to catch up with an object that keeps writing.
	maxRounds = 6
	// maxPause is how long an object may be stopped for a move that is not decided yet.
	maxPause = 10 * time.Second
	// maxSealedBytes stops moves out of a cell whose sealed copies are not released, as during an outage of the backup.
	maxSealedBytes = 256 << 20
	// maxSealedObjects makes such a cell keep the objects that are born in it.
	maxSealedObjects = 100_000
)

// Pause stops the instance of an object once its outputs have left, and holds new calls until resume is called.
type Pause = func(context.Context) (resume func(), err error)

var errChanged = errors.New("the object has changed during its move, and stays where it is: try again")

// move is the part of a move up to Adopt.
type move struct {
	*Cell
	object     store.Owner
	to         uint16
	generation uint64

	copy   uint64            // the destination's number for the copy
	header *store.CopyHeader // the state that the latest round has read; nil if the object stores nothing
	round  int
}

// Move gives an object that this cell owns to another one, and returns once that serves it. It calls pause, which may be nil,
// when most of the object has been copied. A move to this cell only replaces the placement.
func (c *Cell) Move(ctx context.Context, object string, to uint16, p store.Placement, pause Pause) error {
	if !c.startMoving(object) {
		return fmt.Errorf("%w already", ErrMoving)
	}
	defer c.stopMoving(object)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(c.ctx, func() { cancel(context.Cause(c.ctx)) })()
	if _, err := c.AwaitOwns(ctx, object); err != nil {
		return err
	}
	if to == c.number {
		return c.setPlacement(object, p)
	}
	directory, err := c.cfg.Rules.Directory(object)
	if err != nil {
		return err
	}
	return c.inGeneration(func(generation uint64) error {
		m := &move{Cell: c, object: store.Owner{Object: object, Directory: directory, Placement: p}, to: to, generation: generation}
		return m.run(ctx, pause)
	})
}

func (c *Cell) startMoving(object string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	running := c.moving[object]
	c.moving[object] = true
	return !running
}

func (c *Cell) stopMoving(object string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.moving, object)
}

func (m *move) run(ctx context.Context, pause Pause) error {
	if err := m.copyAhead(ctx); err != nil {
		return err
	}
	if pause != nil {
		resume, err := pause(ctx)
		if err != nil {
			return err
		}
		defer resume()
	}
	sealed, err := m.seal(ctx)
	if err != nil {
		return err
	}
	if _, err := m.commitIn(ctx, m.to, store.OpAdopt, store.OwnerOp{Generation: m.generation, Objects: sealed}); err != nil {
		return fmt.Errorf("the destination has not confirmed the move, which goes on in the background: %v", err)
	}
	return nil
}

// copyAhead copies the running object until the rest is likely to take one round trip.
func (m *move) copyAhead(ctx context.Context) error {
	for range maxRounds {
		parts, _, err := m.copyRound(ctx, false)
		if err == nil && m.header == nil { // nothing has shown yet that the destination is reachable
			_, err = m.ask(ctx, m.to, &Request{Verb: Describe})
		}
		if err != nil || parts <= partsInFlight {
			return err
		}
	}
	return errors.New("the object changes faster than it can be copied, and stays where it is: try again when it is less busy")
}

// seal stops the object, sends the rest of it, and decides the move. It returns the sealed row.
func (m *move) seal(ctx context.Context) ([]store.Owner, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, maxPause, fmt.Errorf("the object stays where it is, because its move would stop it for more than %v", maxPause))
	defer cancel()
	m.fence(m.object)
	defer m.lift(m.object)
	if err := m.cfg.Instances.Stop(ctx, m.object.Object); err != nil {
		return nil, err
	}
	_, last, err := m.copyRound(ctx, true)
	if err != nil {
		return nil, err
	}
	reservation, err := m.send(ctx, store.OpReserve, last, m.header)
	if err != nil {
		return nil, err
	}
	objects := withTicket([]store.Owner{m.object}, reservation.Number)
	if _, err := m.commit(store.OpSeal, store.OwnerOp{
		Generation: m.generation,
		Peer:       m.to,
		Objects:    objects,
		Header:     m.header,
	}); err != nil {
		return nil, err
	}
	rows, err := m.rowsOf(objects)
	if err == nil && (rows[0].State != store.Sealed || rows[0].Peer != m.to) {
		state, _ := m.state() // the move has failed anyway
		m.checkTicket(state, m.to, reservation.Number)
		err = errChanged
	}
	return rows, err
}

// copyRound sends what has changed since the previous round. If keepLast is set, it returns the last part instead of sending
// it, so that the part can travel with the reservation.
func (m *move) copyRound(ctx context.Context, keepLast bool) (parts int, last *store.CopyPart, err error) {
	// The transaction only reads, so the header and all parts of a round come from one snapshot.
	tx, end, err := m.cfg.Group.Begin()
	if err != nil {
		return 0, nil, err
	}
	defer end()

	earlier := m.header
	m.header = tx.CopyHeader(m.object.Object)
	if m.header == nil { // the object stores nothing, or the read has failed
		return 0, nil, tx.Err()
	}

	// The copy starts from nothing in the first round, and whenever the history does not reach back to the previous one.
	if !m.header.Continues(earlier) {
		earlier = nil
		if err := m.beginCopy(ctx, tx); err != nil {
			return 0, nil, err
		}
	}

	m.round++
	senders, sending := errgroup.WithContext(ctx)
	senders.SetLimit(partsInFlight)
	sendLast := func() {
		if part := last; part != nil {
			senders.Go(func() error {
				_, err := m.send(sending, store.OpCopyPart, part, nil)
				return err
			})
		}
	}

	// Each part is held back until the next one exists, because only then is it known not to be the last.
	for part := range tx.CopyParts(m.object.Object, m.header, earlier) {
		sendLast()
		if sending.Err() != nil {
			break
		}
		// The destination refuses a delayed part of an earlier round, which would overwrite newer pages.
		part.Round, last = m.round, part
		parts++
	}
	if !keepLast {
		sendLast()
	}
	return parts, last, cmp.Or(senders.Wait(), context.Cause(ctx), tx.Err())
}

func (m *move) beginCopy(ctx context.Context, tx *store.Tx) error {
	if size := tx.SealedBytes(); size > maxSealedBytes {
		return fmt.Errorf("cell %d still keeps %d MiB of objects that have left it: wait for the backups, or see `perigee status`", m.number, size>>20)
	}
	size := &store.CopyHeader{Pages: m.header.Pages, HistoryBytes: m.header.HistoryBytes} // the destination may not be allowed the name
	resp, err := m.send(ctx, store.OpBeginCopy, nil, size)
	if err == nil {
		m.copy = resp.Number
	}
	return err
}

func (m *move) send(ctx context.Context, kind store.OpKind, part *store.CopyPart, header *store.CopyHeader) (*Response, error) {
	return m.commitIn(ctx, m.to, kind, store.OwnerOp{
		Generation: m.generation,
		Peer:       m.number,
		Objects:    []store.Owner{m.object},
		Copy:       m.copy,
		Part:       part,
		Header:     header,
	})
}
