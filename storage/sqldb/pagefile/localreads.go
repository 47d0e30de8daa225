package pagefile

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// ReadLocally lets this node's copy serve the readers of the databases that have local reads. The copy must have all writes
// that were acknowledged before since, such as the migrations of the revision. It must be called before Open.
func (s *Session) ReadLocally(since time.Time) { s.since = since }

// MayReadLocally reports whether a reader would use this node's copy if there were a current one.
func (f *File) MayReadLocally() bool {
	f.session.mu.Lock()
	defer f.session.mu.Unlock()
	return f.mayBeLocal && !f.session.atPrimary
}

// beginLocally takes a snapshot of this node's copy if it can. See group.Service.ReadCopy for the result.
func (f *File) beginLocally() (done func()) {
	s := f.session
	if f.link != nil { // the request has read there before, and changing over would empty SQLite's caches
		return func() {}
	}
	return s.service.cfg.Groups.ReadCopy(s.ctx, f.target.function, s.since, func(db group.Copy) bool {
		snapshot := pagedb.OpenCopy(db, f.target.name, f.options)
		if snapshot.Begin(s.ctx, false) != nil {
			return false
		}
		if snapshot.Pages() == 0 { // a program would create its tables, which the primary may have already
			snapshot.End()
			return false
		}
		f.snapshot, s.snapshots = snapshot, append(s.snapshots, f)
		s.watch()
		return true
	})
}

func (f *File) dropSnapshot() {
	f.snapshot.End()
	f.snapshot = nil
	f.session.snapshots = slices.DeleteFunc(f.session.snapshots, func(other *File) bool { return other == f })
}

// moveToPrimary is Reserve for a reader of this node's copy. The transaction continues at the primary if the version there is
// the same, so it is as if it had read there. Otherwise it keeps its snapshot, like any reader that another writer has overtaken.
func (f *File) moveToPrimary() error {
	read := position{f.snapshot.History(), f.snapshot.Bookmark().Version}
	header := make([]byte, pagedb.PageSize)
	if err := f.snapshot.ReadPage(0, header); err != nil {
		return err
	}
	_, err := f.beginAtPrimary(true)
	if err == nil && f.link.equivalent() != read {
		f.link.end()
		f.locked, f.unsettled, err = false, false, pagedb.ErrOutdated
	}
	if errors.Is(err, errOtherPrimary) {
		err = fmt.Errorf("%w: %v", pagedb.ErrBusy, err)
	}
	if err != nil {
		f.wantsLock = errors.Is(err, pagedb.ErrBusy)
		return err
	}
	f.dropSnapshot()
	f.shown, f.counter, f.written = read.history, pagedb.ChangeCounter(header), pagedb.ChangeCounter(header)
	return nil
}
