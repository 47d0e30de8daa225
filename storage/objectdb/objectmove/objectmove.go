// Package objectmove decides which cell owns a Durable Object, and moves objects between cells. A cell is one Raft group of a
// function. Every object has a fixed directory, which owns it unless it has a row that says otherwise.
//
// A move from S to D has five steps. Each one is a command of package store, and may be lost, delayed or repeated:
//
//  1. Reserve (D) completes an invisible copy, and issues a ticket for it.
//  2. Seal (S) is the decision. It applies only if S owns the object, the copy has its version, and S has not refused the
//     ticket. It raises the object's epoch, which fences commits.
//  3. Adopt (D) consumes the reservation. D now serves calls and alarms.
//  4. Point (directory) records D, if the epoch is higher than the recorded one.
//  5. Release (S) deletes the sealed copy, once no backup needs it.
//
// Any leader of S resumes from the sealed row. D never drops a reservation by itself, but asks S to refuse its ticket. Placing a
// new object is the move of an empty one out of its directory, which D drives. An idle, empty object moves back and loses its row.
//
// An object in its directory needs no row, even while it is awake. Its instance belongs to one Raft term, so the leader of that
// term fences the object in memory while it seals or forgets it.
//
// All of this assumes that cells keep their commits. A cell that was promoted or restored serves nothing until the cells have
// been reconciled, which starts a new generation. Messages of other generations are refused.
//
// A cell that has nothing left retires (retire.go).
//
// A Cell owns the goroutines of Run, which end with the term.
package objectmove

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// DefaultForgetAfter is the default of Config.ForgetAfter.
const DefaultForgetAfter = 5 * time.Minute

// Peers connects a cell to the other cells of its function.
type Peers interface {
	// Send delivers a request to Cell.Serve on the leader of a cell, possibly more than once.
	Send(ctx context.Context, to uint16, r *Request) (*Response, error)
	// Members returns all cells that can exchange objects with this one, including itself. The first one reconciles them.
	Members(ctx context.Context) ([]uint16, error)
}

// Rules says where objects belong. An object is named by its store.ObjectDatabase.
type Rules interface {
	Directory(object string) (cell uint16, err error)
	// Admit returns an error if this cell may not store an object, or has no room for its size in bytes.
	Admit(object string, size int64) error
}

// Instances is the part of the node that runs a cell's objects.
type Instances interface {
	// InUse reports whether an object has an instance, calls, sockets or unconfirmed commits.
	InUse(object string) bool
	// Stop fails the storage of an object's instance, and waits for its commits.
	Stop(ctx context.Context, object string) error
	// CheckAlarms is called when the cell may have gained objects.
	CheckAlarms()
}

// Config holds the dependencies of a Cell. All are required, unless they have a default.
type Config struct {
	Group *replica.Group
	Term  uint64 // the Raft term in which this node leads the group

	// Moved is called after an object may have arrived or left. It is optional.
	Moved func(object string)
	// Write commits a command, like group.Service.Write.
	Write     func(ctx context.Context, g *replica.Group, c *store.Command, needsSpace bool) (store.Result, error)
	Peers     Peers
	Rules     Rules
	Instances Instances
	Lifecycle Lifecycle // by default, no cell retires

	// BackedUp returns the highest log index that continuous backup has saved, or math.MaxUint64 if that is off.
	BackedUp func() uint64
	// ForgetAfter is how long an object keeps its place after it has become empty.
	ForgetAfter time.Duration
	Logger      *slog.Logger
}

// Cell is the leader of a cell during one term. Its methods are safe for concurrent use.
type Cell struct {
	cfg    Config
	ctx    context.Context // it ends with the term
	number uint16

	changed  chan struct{} // it wakes Run
	examined atomic.Uint64 // the log index at which Run last looked for work
	// seen is the state at that index, so that Problems need not read the database.
	seen atomic.Pointer[store.Ownership]
	// vacant is store.Tx.IsVacant at that index, if the cell can retire.
	vacant atomic.Bool
	// backlogged is set while the cell has maxSealedObjects.
	backlogged atomic.Bool
	// doubt is set when the cells seem to need a reconciliation.
	doubt atomic.Bool
	// used is set whenever the cell serves an object or takes part in a move, and cleared by retirement.
	used atomic.Bool
	// closing fences all objects.
	closing    atomic.Bool
	jobs       jobs
	placements placements

	mu     sync.Mutex      // guards the fields below
	fences map[string]int  // the number of operations that may be about to take each object away
	moving map[string]bool // the objects for which Move is running
	lifted chan struct{}   // it is closed when a fence is lifted or the cell is reconciled
}

// New returns a Cell for a term that ends with ctx. It starts nothing.
func New(ctx context.Context, cfg Config) *Cell {
	cfg.ForgetAfter = cmp.Or(cfg.ForgetAfter, DefaultForgetAfter)
	return &Cell{
		cfg:        cfg,
		ctx:        ctx,
		number:     cfg.Group.Status().Settings.Cell,
		changed:    make(chan struct{}, 1),
		placements: placements{reserving: make(chan struct{}, maxReserving), open: map[uint16]*placementBatch{}},
		fences:     map[string]int{},
		moving:     map[string]bool{},
		lifted:     make(chan struct{}),
	}
}

// ErrMoving means that the owner of an object is being decided. The caller should wait or try again.
var ErrMoving = errors.New("the object is moving")

// errReconciling is ErrMoving for all objects of a cell.
var errReconciling error = reconcilingError{}

type reconcilingError struct{}

func (reconcilingError) Unwrap() error { return ErrMoving }
func (reconcilingError) Error() string {
	return "the cells of the function are being reconciled, as after a restore or a promotion: if this lasts, see `perigee status`"
}

// ElsewhereError means that another cell owns an object.
type ElsewhereError struct {
	Cell  uint16 // the cell to ask next
	Known bool   // the object has moved to Cell; otherwise Cell is its directory
}

func (e *ElsewhereError) Error() string {
	if e.Known {
		return fmt.Sprintf("the object has moved to cell %d", e.Cell)
	}
	return fmt.Sprintf("the object is in another cell, which cell %d knows", e.Cell)
}

// Ownership describes an object that a cell owns.
type Ownership struct {
	Epoch  uint64
	Stored bool  // the object has pages or an alarm
	Size   int64 // the bytes of its pages
	store.Placement
}

// Owns reads from this node's copy whether the cell owns an object. If not, the error is ErrMoving or an *ElsewhereError. The
// result stays valid while Instances.InUse reports the object, from before the call until Instances.Stop.
func (c *Cell) Owns(object string) (Ownership, error) {
	if c.isFenced(object) {
		return Ownership{}, ErrMoving
	}
	directory, directoryErr := c.cfg.Rules.Directory(object)
	var o Ownership
	err := c.cfg.Group.View(func(tx *store.Tx) error {
		row, d := tx.Owner(object), tx.Database(object)
		switch state := tx.Ownership(); {
		case state.Closed:
			return errClosed
		case state.Forked:
			return errReconciling
		case row.HasLeft():
			return &ElsewhereError{Cell: row.Location, Known: true}
		case row.State == store.Owned:
		case directoryErr != nil && d != nil: // it was stored while the function resided in its jurisdiction
		case directoryErr != nil:
			return directoryErr
		case directory != c.number:
			return &ElsewhereError{Cell: directory}
		}
		c.used.Store(true)
		o = Ownership{Epoch: row.Epoch, Placement: row.Placement}
		if d != nil {
			o.Stored, o.Size = true, d.Size()
		}
		return nil
	})
	return o, err
}

// AwaitOwns is like Owns, but returns ErrMoving only once ctx has ended.
func (c *Cell) AwaitOwns(ctx context.Context, object string) (Ownership, error) {
	for {
		c.mu.Lock()
		lifted := c.lifted
		c.mu.Unlock()
		o, err := c.Owns(object)
		if !errors.Is(err, ErrMoving) {
			return o, err
		}
		select {
		case <-lifted:
		case <-ctx.Done():
			return o, err
		case <-c.ctx.Done():
			return o, context.Cause(c.ctx)
		}
	}
}

// isFenced reports whether an object may be about to leave.
func (c *Cell) isFenced(object string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fences[object] > 0 || c.closing.Load()
}

// fence keeps new instances of objects from starting until lift is called with them.
func (c *Cell) fence(objects ...store.Owner) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range objects {
		c.fences[o.Object]++
	}
}

func (c *Cell) lift(objects ...store.Owner) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range objects {
		c.fences[o.Object]--
		if c.fences[o.Object] == 0 {
			delete(c.fences, o.Object)
		}
	}
	close(c.lifted)
	c.lifted = make(chan struct{})
}

// commitIfIdle commits an operation for those of its objects that are not in use.
func (c *Cell) commitIfIdle(kind store.OpKind, op store.OwnerOp) error {
	var idle []store.Owner
	for _, o := range op.Objects {
		if c.cfg.Instances.InUse(o.Object) { // the fence would disturb it
			continue
		}
		c.fence(o)
		if c.cfg.Instances.InUse(o.Object) {
			c.lift(o)
			continue
		}
		idle = append(idle, o)
	}
	if len(idle) == 0 {
		return nil
	}
	defer c.lift(idle...)
	op.Objects = idle
	_, err := c.commit(kind, op)
	return err
}

// commit applies an operation in this cell, and returns the number in its result.
func (c *Cell) commit(kind store.OpKind, op store.OwnerOp) (uint64, error) {
	return c.propose(store.Op{Kind: kind, Owners: &op})
}

// propose has no timeout, because a fence must last until the outcome is known or the term has ended.
func (c *Cell) propose(op store.Op) (uint64, error) {
	if c.cfg.Term == 0 { // see replica.Group.ServingTerm
		return 0, replica.ErrDiskFull
	}
	if op.Kind == store.OpFreeze {
		op.Key = store.UnlessClosed
	}
	command := &store.Command{ID: store.NewRequestID(c.cfg.Group.Now()), Term: c.cfg.Term, Ops: []store.Op{op}}
	result, err := c.cfg.Write(c.ctx, c.cfg.Group, command, command.Grows())
	if err != nil {
		return 0, err
	}
	if result.Failure != store.Succeeded {
		return 0, refusal(result.Failure)
	}
	if op.Kind < store.OpHold {
		c.used.Store(true)
	}
	c.wake()
	switch op.Kind {
	case store.OpThaw:
		c.lift()
		c.cfg.Instances.CheckAlarms()
	case store.OpAdopt, store.OpCorrect:
		c.cfg.Instances.CheckAlarms()
		fallthrough
	case store.OpSeal:
		for _, o := range op.Owners.Objects {
			if c.cfg.Moved != nil {
				c.cfg.Moved(o.Object)
			}
		}
	}
	return uint64(result.Ops[0].Number), nil
}

// refusal is the error for a command that changed nothing.
type refusal store.Failure

const errOtherGeneration = refusal(store.OtherGeneration)

func (r refusal) Error() string {
	switch store.Failure(r) {
	case store.OtherGeneration:
		return errReconciling.Error()
	case store.TooManyObjects:
		return fmt.Sprintf("the cell already stores %d objects", store.MaxObjects)
	case store.Held:
		return "a backup is in progress"
	case store.ConditionFailed:
		return "the operation took too long, or was interrupted by a restore, a promotion or the deletion of a class: try again"
	}
	return fmt.Sprintf("the command was refused with failure %d", r)
}

// state reads the cell's state from this node's copy.
func (c *Cell) state() (s store.Ownership, err error) {
	err = c.cfg.Group.View(func(tx *store.Tx) error { s = tx.Ownership(); return nil })
	return s, err
}

// generation returns the generation in which a move can start now.
func (c *Cell) generation() (uint64, error) {
	s, err := c.state()
	if err == nil && !s.AllowsMoves() {
		err = errReconciling
	}
	return s.Generation, err
}

// rowsOf returns the present rows of some objects.
func (c *Cell) rowsOf(objects []store.Owner) (rows []store.Owner, err error) {
	err = c.cfg.Group.View(func(tx *store.Tx) error {
		for _, o := range objects {
			rows = append(rows, tx.Owner(o.Object))
		}
		return nil
	})
	return rows, err
}
