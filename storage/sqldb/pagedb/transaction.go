package pagedb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// outdated is the value of transaction.commits for a reader that lacks an unconfirmed batch.
	outdated = math.MaxUint64
	// waiterCheckInterval is how often an idle writer looks for others that wait for its lock.
	waiterCheckInterval = 100 * time.Millisecond
)

// Begin starts a transaction. If write is set, it first waits for the write lock. It returns replica.ErrNotLeader if this
// node is not the primary, or is about to hand the group over.
func (f *File) Begin(ctx context.Context, write bool) (err error) {
	f.mu.Lock()
	active, last, seen, written := f.active, f.last, f.seen, f.written
	write, f.wantsLock = write || f.wantsLock, false
	f.mu.Unlock()
	if active {
		return fmt.Errorf("%w: a transaction is already running", ErrInvalid)
	}

	defer func() { err = unlessWritten(written, err) }()
	t := transaction{active: true}
	if f.set != nil { // a read-only copy has neither locks nor batches

		if t.db, err = f.set.addUser(f.key); err != nil {
			return err
		}

		// A Durable Object's file is bound to one Raft term. Term 0 means any term, unless Unelected makes it literal.
		if term := f.options.Term; (term != 0 || f.options.Unelected) && term != t.db.term {
			err = replica.ErrNotLeader
		} else if seen != nil && (!write || t.db != last) { // seen is the latest batch that Wait has not reported
			// A reader must see the file's own commits, and a batch of another term would hide their failure from Wait.
			err = f.outcome(ctx)
		}
		if err == nil && write {
			t.hold, err = t.db.awaitLock(ctx, cmp.Or(f.options.LockTimeout, DefaultLockTimeout), f.options.MaxLockWait)
		}
		if err != nil {
			t.db.users.Add(-1)
			return err
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	t.began = time.Now()
	f.transaction, f.last, f.usedAt = t, t.db, t.began

	// A receipt identifies a write across attempts. If it is known, an earlier attempt has committed.
	repeated := f.hasReceipt() && f.db.isCommitting(f.receipt) // before the view, so that no batch is missing from both
	err = f.takeSnapshot()
	if err == nil {
		repeated = repeated || (f.hasReceipt() && f.view.HasReceipt(f.receipt))
		if repeated {
			err = ErrRepeated
		}
	}
	if err == nil && f.options.MustExist {
		err = f.checkExisting(last == nil)
	}
	if err != nil {
		f.end()
		return err
	}

	// SQLite validates its caches by counters in the header, which can repeat in another history. The shift makes them differ.
	f.history = historyOf(f.db, f.bookmark.Number, f.stored)
	if f.pages > 0 {
		f.shift = uint32(f.history)
	}
	f.checkDeadlines()
	return nil
}

func (f *File) hasReceipt() bool { return f.hold != nil && f.receipt != store.RequestID{} }

// isCommitting reports whether an unconfirmed batch has a receipt.
func (d *database) isCommitting(receipt store.RequestID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.batches, func(b *batch) bool { return slices.Contains(b.receipts, receipt) })
}

// unlessWritten keeps an error from inviting a repetition if earlier commits may have been applied.
func unlessWritten(written *batch, err error) error {
	if written != nil && errors.Is(err, replica.ErrNotLeader) {
		return ErrUnknown
	}
	return err
}

// awaitLock takes the write lock, and returns the function that releases the hold on the leadership.
func (d *database) awaitLock(ctx context.Context, timeout, maxWait time.Duration) (hold func(), err error) {
	if d.tryLock() {
		if d.congestion() == nil {
			return d.holdLeadership()
		}
		<-d.lock
	}
	if timeout > 0 {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		go d.endLockWait(ctx, cancel, timeout, maxWait)
	}
	d.waiters.Add(1)
	defer d.waiters.Add(-1)
	changed := d.group.LeaderChanged()
	if !d.isCurrent() {
		return nil, replica.ErrNotLeader
	}
	select {
	case d.lock <- struct{}{}:
		if d.hasBacklog.Load() {
			d.backlogSteps.Add(1)
		}
	case <-changed: // the holder's client has moved on to the new primary, and will not release this lock
		return nil, replica.ErrNotLeader
	case <-ctx.Done():
		if timeout >= DefaultLockTimeout && errors.Is(context.Cause(ctx), ErrBusy) {
			d.countLockTimeout(time.Now())
		}
		return nil, context.Cause(ctx)
	}
	if b := d.congestion(); b != nil && b.wait(ctx) != nil && ctx.Err() != nil {
		<-d.lock
		return nil, context.Cause(ctx)
	}
	return d.holdLeadership()
}

// endLockWait cancels a wait for the write lock when its time is up. A transaction of another node keeps the lock for several
// round trips, so a few of them use up the timeout although the primary is idle. The queue that they leave can do the same.
func (d *database) endLockWait(ctx context.Context, cancel context.CancelCauseFunc, timeout, maxWait time.Duration) {
	for waited := timeout; ; waited += timeout {
		steps := d.backlogSteps.Load()
		if !d.sleepOutsideGaps(ctx, timeout) {
			return
		}
		if waited >= maxWait || d.backlogSteps.Load() == steps {
			cancel(fmt.Errorf("%w: other transactions kept the write lock for %v", ErrBusy, waited))
			return
		}
	}
}

// sleepOutsideGaps does not count the time in which the store empties its write-ahead log, because the holder of the write
// lock cannot begin then. It returns false if ctx is done first.
func (d *database) sleepOutsideGaps(ctx context.Context, remaining time.Duration) bool {
	for remaining > 0 || d.group.InGap() {
		before := d.group.GapTime()
		if !backoff.Sleep(ctx, max(remaining, time.Millisecond)) {
			return false
		}
		remaining = d.group.GapTime() - before
	}
	return true
}

// NoteRoundTrip says that the transaction now waits for its client on another node. See Options.MaxLockWait.
func (f *File) NoteRoundTrip() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.hold != nil {
		f.db.hasBacklog.Store(true)
		f.db.backlogSteps.Add(1)
	}
}

func (d *database) tryLock() bool {
	select {
	case d.lock <- struct{}{}:
		d.hasBacklog.Store(false)
		return true
	default:
		return false
	}
}

// holdLeadership requires the write lock, and releases it if it fails.
func (d *database) holdLeadership() (hold func(), err error) {
	switch {
	case d.term != 0:
		hold, err = d.group.Hold()
	case errors.Is(d.group.Status().Fault, store.ErrDiskFull):
		err = errDiskFull
	default:
		err = replica.ErrNotLeader
	}

	if err != nil {
		<-d.lock
	}
	return hold, err
}

// takeSnapshot makes the transaction see the committed pages, and also the unconfirmed ones if it has the write lock.
func (f *File) takeSnapshot() error {
	f.dropSnapshot()
	var top *batch
	if d := f.db; d != nil && f.hold != nil { // before the view, so that no batch is missing from both
		d.mu.Lock()
		for _, b := range d.batches {
			top, f.layers, f.pages = b, append(f.layers, b.layers...), b.pages
		}
		for _, l := range f.layers {
			l.users.Add(1)
		}
		f.commits = d.commits
		d.mu.Unlock()
	} else if d != nil {
		d.mu.Lock()
		f.commits = d.commits
		if len(d.batches) > 0 {
			f.commits = outdated
		}
		d.mu.Unlock()
	}

	if err := f.openView(); err != nil {
		return err
	}
	f.stored = databaseIn(f.view, f.key.name)
	f.bookmark = Bookmark{f.view.BookmarkNumber(f.key.name), f.stored.Version}
	if f.stored.Created.IsZero() && store.IsObject(f.key.name) { // the bookmarks of a deleted object must not name new versions
		f.bookmark.Version = uint64(time.Now().UnixMicro())
	}

	if top != nil {
		// A batch is one version, however many commits it holds, and base is the version before it.
		f.bookmark.Version = top.base + 1
	} else {
		f.pages = f.stored.Pages
		if f.db != nil {
			top, _ = f.db.batchOf(f.bookmark.Version) // a stored version may still be waiting for a standby
		}
	}

	if f.db != nil && !f.db.isCurrent() { // the view may have the writes of another leader
		return replica.ErrNotLeader
	}

	// Wait must cover the batch that this snapshot reads. lockedPages is the size that a rollback returns to.
	f.seen, f.lockedPages = cmp.Or(top, f.seen), f.pages
	return f.view.Err()
}

// openView may wait while the store empties its write-ahead log. That time counts toward none of the transaction's limits.
func (f *File) openView() (err error) {
	asked := time.Now()
	f.view, f.endView, err = f.source.Begin()
	waited := time.Since(asked)

	f.began, f.usedAt = f.began.Add(waited), f.usedAt.Add(waited)
	if !f.heardAt.IsZero() {
		f.heardAt = f.heardAt.Add(waited)
	}
	return err
}

func (f *File) dropSnapshot() {
	if f.endView != nil {
		f.endView()
	}
	f.layers.release()
	f.view, f.endView, f.layers = nil, nil, nil
}

// Reserve takes the write lock for a transaction that began as a reader. It does not wait: it returns ErrBusy if the lock
// is taken or the snapshot is outdated. SQLite then repeats the statement, and that Begin waits for the lock.
func (f *File) Reserve() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.use(); err != nil || f.hold != nil {
		return err
	}

	d := f.db
	if d == nil {
		return ErrReadOnly
	}

	// wantsLock stays set after ErrBusy and ErrOutdated, so that the next Begin waits for the lock.
	f.wantsLock = true
	if !d.tryLock() {
		return ErrBusy
	}

	d.mu.Lock()
	latest := d.commits == f.commits && d.isCurrent()
	d.mu.Unlock()
	if !latest {
		<-d.lock
		return ErrOutdated
	}

	// ErrNotLeader here means that a handover has begun or that this node has no term. The snapshot is still readable, and
	// ErrBusy fails only the statement, whereas another error would abort the transaction. wantsLock stays set, so the next
	// Begin asks for the hold again and can report ErrNotLeader before any SQL has run.
	hold, err := d.holdLeadership()
	if errors.Is(err, replica.ErrNotLeader) {
		return ErrBusy
	}
	f.wantsLock, f.hold = false, hold
	if err != nil {
		return err
	}

	if len(f.layers) > 0 { // a reader that commits again and again would collect them
		if err := f.takeSnapshot(); err != nil {
			f.fail(err)
			return err
		}
	}

	// An earlier attempt at the same write may have committed already.
	if f.hasReceipt() && (d.isCommitting(f.receipt) || f.view.HasReceipt(f.receipt)) {
		f.fail(ErrRepeated)
		return ErrRepeated
	}

	f.lockedPages = f.pages
	f.checkDeadlines()
	return nil
}

// Commit adds the written pages to a batch, and releases the write lock. The transaction continues as a reader. The
// commit is durable once Wait has succeeded.
func (f *File) Commit() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.use(); err != nil {
		return err
	}
	defer f.rollback()
	if f.dirty == nil {
		return nil
	}
	if err := f.prepareUndo(); err != nil {
		return err
	}
	if err := f.checkSpace(); err != nil {
		return err
	}
	f.dirty.epoch = f.options.Epoch
	b, commits, err := f.db.join(f.dirty, f.bookmark.Version, f.pages, f.hold, f.receipt)
	if err != nil {
		return unlessWritten(f.written, err)
	}
	f.receipt = store.RequestID{}
	f.seen, f.written, f.commits, f.bookmark.Version = b, cmp.Or(f.written, b), commits, b.base+1
	f.layers, f.dirty, f.lockedPages, f.hold = append(f.layers, f.dirty), nil, f.pages, func() {}
	return nil
}

// Rollback drops the written pages and releases the write lock. The transaction continues as a reader.
func (f *File) Rollback() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rollback()
}

func (f *File) rollback() {
	if f.dirty != nil {
		f.dirty.release()
		f.dirty, f.pages = nil, f.lockedPages
	}
	if f.hold != nil {
		f.hold()
		f.hold = nil
		<-f.db.lock
	}
}

// End finishes the transaction, if there is one. Pages that were not committed are dropped.
func (f *File) End() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.end()
}

func (f *File) end() {
	f.fail(nil)
	f.transaction = transaction{}
}

// fail releases the resources of the transaction, whose later calls return err.
func (f *File) fail(err error) {
	if f.timer != nil {
		f.timer.Stop()
	}
	f.rollback()
	f.dropSnapshot()
	if f.db != nil {
		f.db.users.Add(-1)
	}
	f.db, f.err = nil, err
}

// checkDeadlines ends a transaction that has exceeded a time limit, or else arranges the next check.
func (f *File) checkDeadlines() {
	if !f.active || f.err != nil {
		return
	}
	next := time.Duration(math.MaxInt64)
	if limit := cmp.Or(f.options.Timeout, DefaultTimeout); limit > 0 {
		if next = limit - time.Since(f.began); next <= 0 {
			f.fail(fmt.Errorf("%w: it took longer than %v", ErrTimeout, limit))
			return
		}
	}
	if limit := cmp.Or(f.options.IdleTimeout, DefaultIdleTimeout); limit > 0 && f.hold != nil {
		left := limit - time.Since(f.usedAt)
		if left <= 0 && f.db.waiters.Load() > 0 {
			f.fail(fmt.Errorf("%w: it was idle for %v while another one waited for the write lock", ErrTimeout, limit))
			return
		}
		next = min(next, max(left, waiterCheckInterval))
	}
	if !f.heardAt.IsZero() && f.hold != nil {
		left := SilenceTimeout - time.Since(f.heardAt)
		if left <= 0 && f.db.waiters.Load() > 0 {
			f.fail(fmt.Errorf("%w: its node was silent for %v while another one waited for the write lock", ErrTimeout, SilenceTimeout))
			return
		}
		next = min(next, max(left, waiterCheckInterval))
	}
	if f.timer != nil {
		f.timer.Reset(next)
		return
	}
	f.timer = time.AfterFunc(next, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.checkDeadlines()
	})
}

// Wait returns once everything that the file has written or read is committed. Nothing that depends on it may leave the
// node before then. The error is ErrAborted or ErrUnknown, or the context's if the file has written nothing.
func (f *File) Wait(ctx context.Context) error {
	err := f.outcome(ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.seen, f.written = nil, nil
	if err != nil && f.active {
		f.fail(err)
	}
	return err
}

// outcome is Wait without forgetting the batches.
func (f *File) outcome(ctx context.Context) error {
	f.mu.Lock()
	seen, written := f.seen, f.written
	f.mu.Unlock()
	if seen == nil {
		return nil
	}
	switch err := seen.wait(ctx); {
	case err == nil:
		return nil
	case written != nil && ctx.Err() != nil:
		return unknownOutcome{context.Cause(ctx)}
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case written == nil:
		return aborted(replica.ErrNotLeader)
	}
	if err := written.wait(ctx); errors.Is(err, ErrAborted) || errors.Is(err, ErrUnknown) { // all later batches are aborted
		return err
	}
	return ErrUnknown
}

// unknownOutcome is ErrUnknown for a caller that has stopped waiting, or for a primary whose disk is full.
type unknownOutcome struct{ cause error }

func (u unknownOutcome) Error() string {
	return fmt.Sprintf("%v; the transaction may or may not have been applied", u.cause)
}

func (u unknownOutcome) Is(target error) bool {
	return target == ErrUnknown || (target == store.ErrDiskFull && errors.Is(u.cause, target))
}
