package pagefile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

const (
	// snapshotLease is how long a remote reader's snapshot also serves the connection's next statements, which then need no
	// round trip. To others, they all seem to have run at its start.
	snapshotLease = 500 * time.Millisecond
	// maxReroutes bounds the streams that one Begin opens. The routing of each already waits for a failover.
	maxReroutes = 3
)

// link is a file at the primary, or a stream to one.
type link interface {
	begin(context.Context, beginning) error
	state() (pages uint32, history uint64)
	reserve() error
	read(number uint32, page []byte) error
	write(number uint32, page []byte) error
	truncate(pages uint32) error
	commit(context.Context) error
	wait(context.Context) error
	confirmation() replica.Confirmation // of the begin, commit or wait that has just succeeded
	reached() bookmark.Position         // the log position after that operation
	// equivalent returns the version of a copy that equals the transaction which has just begun, or zero if none does.
	equivalent() position
	beganOnPending() bool // the transaction has begun on a commit that was not durable yet
	end()
	close()
}

// File is the database file of one SQLite connection during one request. Its errors are those of package pagedb.
type File struct {
	session *Session
	target  target
	options pagedb.Options
	link    link // nil until the first Begin, and after the primary has changed

	// These are for the database of a tenant. target then names the declaration.
	tenants Tenants
	tenant  string
	cell    uint16 // of the link

	mayBeLocal bool         // see MayReadLocally
	snapshot   *pagedb.File // nil unless the transaction reads this node's copy
	// shown is the history of the copy, if the transaction has moved from there to the primary. SQLite has cached that header.
	shown uint64

	active    bool
	locked    bool      // the transaction has the write lock
	wantsLock bool      // Reserve has failed, so the next Begin waits for the lock
	wrote     bool      // since the last commit
	failed    bool      // recordWrite has counted the transaction as failed
	unsettled bool      // the transaction may have read writes that are not committed yet
	counter   uint32    // the change counter in the header, as the transaction has read or committed it
	written   uint32    // the same as it has written it; SQLite raises it for a commit, but not for a rollback
	changes   int       // Session.changes when the transaction began
	observed  uint64    // group.Observations after the last begin
	leaseEnds time.Time // zero unless the link has a snapshot that a reader may use again
}

// Begin starts a transaction, and returns the size of the database. If write is set, it first waits for the write lock.
func (f *File) Begin(write bool) (pages uint32, err error) {
	s := f.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.active || s.closed {
		return 0, fmt.Errorf("%w: a transaction is already running, or the request has ended", pagedb.ErrInvalid)
	}
	write, f.wantsLock, f.shown = write || f.wantsLock, false, 0
	f.failed = false
	if !write && f.mayBeLocal && !s.atPrimary {
		defer f.beginLocally()()
		if f.snapshot != nil {
			f.active = true
			return f.snapshot.Pages(), nil
		}
	}
	return f.beginAtPrimary(write)
}

func (f *File) beginAtPrimary(write bool) (pages uint32, err error) {
	s := f.session
	s.atPrimary = s.atPrimary || write

	if write || !f.mayReuseSnapshot() {
		f.leaseEnds = time.Time{}
		before := group.Observations(s.ctx)
		if err := f.begin(write); err != nil {
			if write {
				f.recordWrite(err)
			}
			return 0, err
		}

		f.observed = min(before+1, group.Observations(s.ctx)) // anything but this answer ends the lease
		if _, remote := f.link.(*remoteFile); remote && !write {
			f.leaseEnds = time.Now().Add(snapshotLease)
		}
	}

	f.active, f.locked, f.unsettled, f.changes = true, write, write, s.changes
	f.counter, f.written, f.wrote = 0, 0, false
	pages, _ = f.link.state()
	return pages, nil
}

// mayReuseSnapshot reports whether the lease of the previous snapshot still runs, and the guest cannot have learned of a later
// write.
func (f *File) mayReuseSnapshot() bool {
	s := f.session
	return f.changes == s.changes && f.observed == group.Observations(s.ctx) && time.Now().Before(f.leaseEnds)
}

func (f *File) begin(write bool) (err error) {
	s, limit := f.session, f.options.LockTimeout
	for began, reroutes := time.Now(), 0; ; {
		connected := f.link != nil
		switch {
		case connected:
			err = f.withProof(true, func(p replica.Proof) error { return f.link.begin(s.ctx, beginning{Write: write, Proof: p}) })
		case f.tenants != nil:
			err = f.connectToTenant(write)
		default:
			err = f.connect(write, nil)
		}

		switch {
		case s.ctx.Err() != nil && err != nil:
			return context.Cause(s.ctx)
		case errors.Is(err, errOtherPrimary), connected && needsOtherPrimary(err), connected && needsOtherPlace(err):
			f.disconnect()
			if reroutes == maxReroutes {
				return err
			}
			reroutes++
		case !errors.Is(err, pagedb.ErrBusy) || (limit >= 0 && time.Since(began) >= limit):
			return err
		}
	}
}

// connect opens a link to the file's cell, and begins a transaction. t is nil for an ordinary database.
func (f *File) connect(write bool, t *tenantOpening) error {
	return f.withProof(true, func(p replica.Proof) error { return f.session.connect(f, beginning{Write: write, Proof: p}, t) })
}

// withProof runs an operation that may use the request's proof of leadership, or may establish one.
func (f *File) withProof(needed bool, operation func(replica.Proof) error) error {
	use := f.session.service.cfg.Groups.BeginCellProof(f.session.ctx, f.key(), needed)
	if err := operation(use.Proof); err != nil {
		use.End(replica.Confirmation{})
		return err
	}
	use.End(f.link.confirmation())
	if f.cell == 0 { // bookmarks are positions in the log of cell 0
		group.NoteRead(f.session.ctx, f.target.function, f.link.reached())
	}
	return nil
}

func (f *File) disconnect() {
	if f.link != nil {
		f.link.close()
		f.link, f.leaseEnds = nil, time.Time{}
		f.session.files = slices.DeleteFunc(f.session.files, func(other *File) bool { return other == f })
	}
}

// do runs an operation of the transaction.
func (f *File) do(operation func() error) error {
	f.session.mu.Lock()
	defer f.session.mu.Unlock()
	if !f.active {
		return fmt.Errorf("%w: there is no transaction, because it has ended with its request", pagedb.ErrInvalid)
	}
	err := operation()
	if err != nil {
		f.leaseEnds = time.Time{}
	}
	// The guest now knows that its reads may be outdated. It cannot know that they may come from a commit that never happened.
	if f.unsettled && (errors.Is(err, pagedb.ErrAborted) || errors.Is(err, pagedb.ErrUnknown)) {
		f.unsettled = f.link.beganOnPending()
	}
	return err
}

// change is do for an operation that needs the write lock.
func (f *File) change(operation func() error) error {
	return f.do(func() error {
		if f.snapshot != nil {
			return pagedb.ErrReadOnly
		}
		f.leaseEnds = time.Time{}

		err := operation()
		if err != nil {
			f.recordWrite(err)
		}
		return err
	})
}

// recordWrite notes the outcome of a transaction for `perigee status`. Only its first failure counts, because the rollback
// tends to fail too. Contention for the lock has a warning of its own.
func (f *File) recordWrite(err error) {
	if f.failed || errors.Is(err, pagedb.ErrBusy) {
		return
	}
	f.failed = err != nil

	store := group.StoreName{Function: f.target.function, Kind: "database", Name: f.target.name}
	f.session.service.cfg.Groups.WriteOutcomes().Record(f.session.ctx, store, err)
}

// Pages returns the size of the database in the transaction.
func (f *File) Pages() (pages uint32) {
	_ = f.do(func() error { // there are no pages without a transaction
		if f.snapshot != nil {
			pages = f.snapshot.Pages()
		} else {
			pages, _ = f.link.state()
		}
		return nil
	})
	return pages
}

// Reserve takes the write lock for a transaction that began as a reader. See pagedb.File.Reserve.
func (f *File) Reserve() error {
	return f.do(func() error {
		if f.locked { // SQLite raises its lock in several steps
			return nil
		}
		if f.snapshot != nil {
			return f.moveToPrimary()
		}
		f.session.atPrimary = true
		err := f.link.reserve()
		f.locked, f.wantsLock, f.leaseEnds = err == nil, errors.Is(err, pagedb.ErrBusy), time.Time{}
		if f.locked && f.link.confirmation().Leased { // a writer needs a proof even if it changes nothing
			f.unsettled = true
		}
		return err
	})
}

// Read fills page, which has pagedb.PageSize bytes.
func (f *File) Read(number uint32, page []byte) error {
	return f.do(func() error {
		if f.snapshot != nil {
			return f.snapshot.ReadPage(number, page)
		}
		err := f.link.read(number, page)
		if err != nil || number != 0 {
			return err
		}
		if f.shown != 0 {
			_, history := f.link.state()
			pagedb.TranslateHeader(page, history, f.shown)
		}
		if f.written == f.counter {
			f.counter = pagedb.ChangeCounter(page)
			f.written = f.counter
		}
		return nil
	})
}

// Write replaces a page. If the primary is elsewhere, a later call reports the error.
func (f *File) Write(number uint32, page []byte) error {
	return f.change(func() error {
		f.wrote = true
		if number == 0 && len(page) == pagedb.PageSize {
			f.written = pagedb.ChangeCounter(page)
			if f.shown != 0 {
				_, history := f.link.state()
				page = slices.Clone(page)
				pagedb.TranslateHeader(page, f.shown, history)
			}
		}
		return f.link.write(number, page)
	})
}

// Truncate sets the number of pages. Like Write, it may leave an error to a later call.
func (f *File) Truncate(pages uint32) error {
	return f.change(func() error { return f.link.truncate(pages) })
}

// Commit returns once the written pages are durable. It releases the write lock before it waits.
func (f *File) Commit() error {
	return f.change(func() error {
		if err := f.fence(); err != nil {
			return err
		}
		err := f.withProof(false, func(replica.Proof) error { return f.link.commit(f.session.ctx) })
		if f.wrote {
			at := bookmark.Unknown
			if err == nil {
				at = f.link.reached()
				f.recordWrite(nil)
			}
			if f.cell == 0 {
				group.NoteWrite(f.session.ctx, f.target.function, at)
			}
		}
		if err == nil && f.unsettled {
			f.unsettled = false
		} else if f.unsettled && f.written == f.counter && f.session.err == nil {
			f.session.err = err // this is a rollback, whose errors SQLite does not report
		}
		f.locked, f.wrote, f.counter = false, false, f.written
		f.session.changes++
		return err
	})
}

// fence keeps a commit from depending on a lease. A transaction can commit only in the term in which it began, so it needs no
// further restriction. An error fails the request.
func (f *File) fence() error {
	var local *replica.Group
	if p, ok := f.link.(*primaryFile); ok {
		local = p.file.Group()
	}
	if _, err := replica.FenceWrite(f.session.ctx, local); err != nil {
		f.session.err = fmt.Errorf("%w: %v", pagedb.ErrAborted, err)
		return f.session.err
	}
	return nil
}

// End finishes the transaction, if there is one. An error means that the guest has read writes that were lost, so the
// request must fail.
func (f *File) End() error {
	f.session.mu.Lock()
	defer f.session.mu.Unlock()
	f.end()
	return f.session.err
}

func (f *File) end() {
	if f.snapshot != nil {
		f.dropSnapshot()
	} else if f.active && f.leaseEnds.IsZero() {
		f.link.end()
		f.settle()
	}
	f.active = false
}

// settle waits until everything that the transaction has read is committed.
func (f *File) settle() {
	if !f.unsettled {
		return
	}
	f.unsettled = false
	err := f.withProof(false, func(replica.Proof) error { return f.link.wait(f.session.ctx) })
	if f.session.err == nil {
		f.session.err = err
	}
}
