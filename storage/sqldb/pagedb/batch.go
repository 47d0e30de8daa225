package pagedb

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// A writer waits for the unconfirmed batches once they have this many transactions or pages.
	maxUnconfirmedCommits = 256
	maxUnconfirmedPages   = memoryPages

	// A leader refuses commands for a few seconds while it replaces a member that the placement no longer allows.
	refusalWait  = 5 * time.Second
	refusalPause = 20 * time.Millisecond
)

// batch is the transactions that become one version.
type batch struct {
	base   uint64 // the version before it
	layers layers
	pages  uint32   // the size after it
	holds  []func() // see replica.Group.Hold

	receipts []store.RequestID

	// database.mu guards these.
	sealed    bool          // it takes no more commits
	queuedAt  time.Time     // when its only command got a place in the log; zero until then
	scheduled bool          // proposeEarly has been or will be called
	early     *earlyAttempt // nil unless proposeEarly has sealed it

	done chan struct{}
	err  error // ErrUnknown or ErrAborted; valid once done is closed
}

func (b *batch) wait(ctx context.Context) error {
	defer timeline.From(ctx).Begin(timeline.Replicas, "").End()
	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// join adds a transaction to a batch, and takes over its hold. The transaction has the write lock and began at version.
func (d *database) join(l *layer, version uint64, pages uint32, hold func(), receipt store.RequestID) (b *batch, commits uint64, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.isCurrent() {
		return nil, 0, aborted(replica.ErrNotLeader)
	}
	if n := len(d.batches); n == 0 || d.batches[n-1].sealed {
		d.batches = append(d.batches, &batch{base: version, sealed: n == 0, done: make(chan struct{})})
		d.scheduleEarlyLocked()
		if n == 0 {
			d.users.Add(1)
			defer func() { go d.flush(b) }()
		}
	}
	b = d.batches[len(d.batches)-1]
	l.users.Add(1)
	b.layers, b.pages, b.holds = append(b.layers, l), pages, append(b.holds, hold)
	if receipt != (store.RequestID{}) {
		b.receipts = append(b.receipts, receipt)
	}
	d.commits++
	return b, d.commits, nil
}

// congestion returns the batch that a new writer must wait for, or nil.
func (d *database) congestion() *batch {
	d.mu.Lock()
	defer d.mu.Unlock()
	commits, pages := 0, 0
	for _, b := range d.batches {
		for _, l := range b.layers {
			commits, pages = commits+1, pages+len(l.pages)
		}
	}
	if commits < maxUnconfirmedCommits && pages < maxUnconfirmedPages {
		return nil
	}
	return d.batches[len(d.batches)-1]
}

// flush completes the batches in order, until there are none.
func (d *database) flush(b *batch) {
	defer d.users.Add(-1)
	for b != nil {
		if b.early.mayBeApplied() {
			b.err = commitError(b.early.err)
		} else {
			b.err = d.propose(b)
		}
		if b.err != nil {
			d.drainEarly()
		}
		d.mu.Lock()
		finished := d.batches[:1]
		if b.err != nil {
			d.broken.Store(true)
			finished = d.batches
		}
		if d.batches, b = slices.Clone(d.batches[len(finished):]), nil; len(d.batches) > 0 {
			b = d.batches[0]
			b.sealed = true
			d.scheduleEarlyLocked()
		}
		d.mu.Unlock()
		for i, f := range finished {
			if cause := finished[0].err; i > 0 && store.IsObject(d.name) && errors.Is(cause, ErrAborted) {
				f.err = cause // the object is reset with the error that it sees first
			} else if i > 0 && errors.Is(cause, ErrUnknown) && f.early.mayBeApplied() {
				f.err = cause
			} else if i > 0 {
				f.err = aborted(replica.ErrNotLeader)
			}
			for _, release := range f.holds {
				release()
			}
			f.layers.release()
			f.layers = nil // an idle File may still refer to the batch
			close(f.done)
		}
	}
}

// propose commits a batch, in several parts if it is large.
func (d *database) propose(b *batch) error {
	p := parts{database: d, batch: b}
	earlier := staging{database: d, window: initialWindow}
	defer earlier.drain()

	// All parts but the last are staged, where no reader sees them. The last one commits them all.
	for staged := 0; ; staged++ {
		diff, stored, err := p.next()
		if err != nil {
			return aborted(err)
		}

		d.set.overwrites.add(d.group, len(diff))
		op, hasMore := p.operation(diff, staged), len(p.remaining) > 0
		if staged == 0 {
			stored, err = d.tidyBeforeBatch(stored, hasMore)
		}
		if err == nil && hasMore {
			err = earlier.add(op, b.pages > stored.Pages)
		}
		if err == nil && (!hasMore || op.Pages.Reset) { // the later parts are compared with the database that Reset creates
			err = earlier.finish()
		}
		if err != nil {
			return aborted(err)
		}

		if hasMore {
			continue
		}
		if staged > 0 {
			return commitError(d.send(op, false))
		}
		return commitError(d.sendWith(d.notingQueued(b), op, false))
	}
}

// tidyBeforeBatch deletes the parts that an unfinished transaction has staged. For a large batch, it also merges the overlay
// of the previous one, because staging needs that space. It returns the database as it is afterwards.
func (d *database) tidyBeforeBatch(stored *store.Database, large bool) (_ *store.Database, err error) {
	for stored.IsStaging() || (large && stored.IsMerging()) {
		if err = d.send(store.Op{Kind: store.OpTidyDatabase}, false); err == nil {
			err = d.group.View(func(tx *store.Tx) error { stored = databaseIn(tx, d.name); return nil })
		}
		if err != nil {
			break
		}
	}
	return stored, err
}

// commitError turns the error of a batch's last operation into that of the batch.
func commitError(err error) error {
	switch {
	case errors.Is(err, errInLog) && errors.Is(err, replica.ErrDiskFull):
		return unknownOutcome{replica.ErrDiskFull}
	case errors.Is(err, errInLog):
		return ErrUnknown
	case err != nil:
		return aborted(err)
	}
	return nil
}

// errInLog marks the failure of a command that the next leader may still apply.
var errInLog = errors.New("the command was not confirmed")

// send commits one operation in the database's term.
func (d *database) send(op store.Op, needsSpace bool) error {
	return d.sendWith(context.Background(), op, needsSpace)
}

// sendWith is send with a context, which must never end.
func (d *database) sendWith(ctx context.Context, op store.Op, needsSpace bool) error {
	for began := time.Now(); ; time.Sleep(refusalPause) {
		err := d.sendOnce(ctx, op, needsSpace)
		if !errors.Is(err, replica.ErrNotProposed) || !d.isCurrent() || time.Since(began) > refusalWait {
			return err
		}
	}
}

func (d *database) sendOnce(ctx context.Context, op store.Op, needsSpace bool) error {
	op.Bucket = d.name
	c := &store.Command{ID: store.NewRequestID(d.group.Now()), Term: d.term, Ops: []store.Op{op}}
	switch result, err := d.set.cfg.Write(ctx, d.group, c, needsSpace); {
	case errors.Is(err, replica.ErrNotProposed):
		return err
	case errors.Is(err, replica.ErrNotLeader):
		return fmt.Errorf("%w: %w", errInLog, err)
	case result.Failure == store.NotOwner:
		return ErrMoved
	case result.Failure == store.TooManyObjects:
		return fmt.Errorf("%w: a function can store %d objects: delete some with deleteAll", ErrFull, store.MaxObjects)
	case err == nil && result.Failure != store.Succeeded: // the database was dropped, or staged parts have expired
		return replica.ErrNotLeader
	default:
		return err
	}
}

// parts computes the differences between a batch and the stored pages.
type parts struct {
	*database
	batch     *batch
	earlier   layers // the pages of the batches before it, which may not be stored yet
	started   bool
	reset     bool     // see store.PageChange.Reset
	remaining []uint32 // the pages that have not been compared yet
}

// next returns the diff of the next operation.
func (p *parts) next() (diff store.Diff, stored *store.Database, err error) {
	err = p.group.View(func(tx *store.Tx) error {
		stored = databaseIn(tx, p.name)
		if !p.started && p.replacesObject(stored) {
			p.reset, stored = true, &store.Database{Version: p.batch.base}
		}

		if stored.Version != p.batch.base {
			return replica.ErrNotLeader
		}

		if !p.started {
			p.started, p.remaining = true, p.batch.layers.touched(stored.Pages)
		}
		diff, err = p.compare(tx, stored)
		return err
	})
	return diff, stored, err
}

// replacesObject reports whether the batch can start from an empty database, because it keeps none of an object's pages.
func (p *parts) replacesObject(stored *store.Database) bool {
	if !store.IsObject(p.name) || !p.batch.layers.hideStored() {
		return false
	}

	// The parts of a large transaction cannot replace stored pages atomically.
	return stored.Pages == 0 || len(p.batch.layers.touched(0)) <= store.MaxDiffPages
}

// compare returns the diff of as many remaining pages as fit into one operation.
func (p *parts) compare(tx *store.Tx, stored *store.Database) (diff store.Diff, _ error) {
	var before, after [PageSize]byte
	for changed := 0; changed < store.MaxDiffPages && len(p.remaining) > 0; p.remaining = p.remaining[1:] {
		number, size := p.remaining[0], len(diff)
		if _, err := p.batch.layers.read(number, after[:]); err != nil {
			return nil, err
		}
		if found, err := p.earlier.read(number, before[:]); err != nil {
			return nil, err
		} else if !found {
			tx.ReadPage(stored, number, before[:])
		}
		if diff = diff.Append(number, before[:], after[:]); len(diff) > size {
			changed++
		}
	}
	return diff, nil
}

// operation returns the operation for the latest diff, which follows some staged parts.
func (p *parts) operation(diff store.Diff, staged int) store.Op {
	b := p.batch
	op := store.Op{Kind: store.OpCommitPages, Pages: &store.PageChange{
		Base:   b.base,
		Staged: staged,
		Pages:  b.pages,
		Diff:   diff,
		Epoch:  b.layers[0].epoch,
	}}
	op.Pages.Reset = p.reset && staged == 0
	if p.reset || b.layers.alarm() != nil {
		op.Key = b.layers[len(b.layers)-1].name
	}
	op.Pages.NoHistory = slices.ContainsFunc(b.layers, func(l *layer) bool { return l.noHistory })
	if len(p.remaining) > 0 {
		op.Kind = store.OpStagePages
	} else {
		op.Pages.Receipts, op.Pages.Alarm = b.receipts, b.layers.alarm()
	}
	return op
}

// databaseIn returns a database, which is empty if it does not exist.
func databaseIn(tx *store.Tx, name string) *store.Database {
	if d := tx.Database(name); d != nil {
		return d
	}
	return &store.Database{Name: name}
}
