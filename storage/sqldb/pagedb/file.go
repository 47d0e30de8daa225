package pagedb

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// The defaults of Options.
const (
	DefaultMaxSize     = 10 << 30
	DefaultMaxChange   = 1 << 30
	DefaultLockTimeout = 5 * time.Second
	DefaultIdleTimeout = 5 * time.Second
	DefaultTimeout     = 30 * time.Second
)

// A client on another node sends a sign of life every HeartbeatInterval; see File.KeepAlive. SilenceTimeout is below
// DefaultLockTimeout, so that a writer which arrives after that node's death still gets the lock. Within that bound, it leaves
// a client a second to reconnect after an outage of three.
const (
	HeartbeatInterval = 500 * time.Millisecond
	SilenceTimeout    = 4500 * time.Millisecond
)

// Options holds the limits of a File's transactions. Zero means the default, and a negative duration means no limit.
type Options struct {
	MaxSize     int64         // bytes of the database; the default is its stored limit, if it has one
	MaxChange   int64         // bytes of the pages that one transaction writes
	LockTimeout time.Duration // wait for the write lock
	IdleTimeout time.Duration // time between two calls of a writer; enforced only while another writer waits
	Timeout     time.Duration // whole transaction
	Undo        Undo

	// MaxLockWait lets LockTimeout start again, up to this total, while transactions of other nodes advance, or the writers
	// that have queued behind them. Zero means never.
	MaxLockWait time.Duration `json:",omitempty"`

	// These are for a Durable Object.
	Term uint64 // the only Raft term in which the file may be used; 0 = any
	Name string // is stored with the object
	// Epoch is the only store.Owner.Epoch in which the file's commits apply.
	Epoch uint64 `json:",omitempty"`
	// Unelected restricts the file to the term 0 of replica.Group.ServingTerm, in which its writes fail with ErrFull.
	Unelected bool

	// These are for the database of a tenant.
	MustExist bool `json:",omitempty"` // Begin fails with ErrMoved if the database has no pages, or its cell is not reconciled
	// Schema, unless it is 0, makes the file's first Begin fail with ErrOtherSchema if File.Schema differs.
	Schema uint64 `json:",omitempty"`
}

// Copy is a function's database on this node, which may be stale.
type Copy interface {
	Begin() (tx *store.Tx, end func(), err error)
}

// File is the database file of one SQLite connection. One goroutine uses it at a time. It holds no resources between
// transactions, and may be used across a failover.
type File struct {
	set     *Set // nil for a read-only copy
	key     databaseKey
	source  Copy
	options Options

	mu sync.Mutex // guards the fields below against the timer
	transaction
	heardAt   time.Time // see KeepAlive
	wantsLock bool      // Reserve has failed, so the next Begin waits for the lock
	last      *database // of the latest transaction
	bookmark  Bookmark
	schema    uint64          // see Schema
	receipt   store.RequestID // for the next commit; zero if there is none
	// These are the batches that Wait has not reported yet.
	seen    *batch // the latest that the file has read or written
	written *batch // the earliest that it has written
}

// transaction is the state of a File between Begin and End.
type transaction struct {
	active bool
	err    error     // why the transaction has lost its resources before End
	db     *database // nil for a copy

	view    *store.Tx
	endView func()
	stored  *store.Database // in view
	layers  layers          // unconfirmed transactions on top of stored
	dirty   *layer          // nil until the first write
	pages   uint32
	history uint64 // see File.History
	shift   uint32 // see shiftCounters
	commits uint64 // database.commits if the transaction has seen them all; else outdated

	hold        func() // not nil while the transaction has the write lock
	lockedPages uint32 // the size when it got the lock

	timer         *time.Timer
	began, usedAt time.Time
}

// Open returns a database of a group that this node leads. A database that does not exist is empty.
func (s *Set) Open(g *replica.Group, name string, o Options) *File {
	return &File{set: s, key: databaseKey{g, name}, source: g, options: o}
}

// OpenCopy returns a database of any copy, for reading.
func OpenCopy(c Copy, name string, o Options) *File {
	return &File{key: databaseKey{name: name}, source: c, options: o}
}

// Group returns the group that the file was opened with, or nil for a copy.
func (f *File) Group() *replica.Group { return f.key.group }

// SetOptions changes the limits of later transactions.
func (f *File) SetOptions(o Options) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.options = o
}

// SetReceipt has the next commit store an ID, unless it is zero. Until then, Begin refuses a writer with ErrRepeated if the
// ID is stored already. So at most one attempt of a call commits, even across a failover.
func (f *File) SetReceipt(id store.RequestID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.receipt = id
}

// Pages returns the size of the database in the transaction.
func (f *File) Pages() uint32 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.pages
}

// Touch notes that the transaction is not idle.
func (f *File) Touch() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.usedAt = time.Now()
}

// KeepAlive notes a sign of life from the file's client. After the first call, a client that is silent for SilenceTimeout
// loses the write lock to a waiting writer, whatever its other limits are. Any goroutine may call it.
func (f *File) KeepAlive() {
	f.mu.Lock()
	defer f.mu.Unlock()
	first := f.heardAt.IsZero()
	f.heardAt = time.Now()
	if first {
		f.checkDeadlines()
	}
}

// TimedOut reports whether a time limit has ended the transaction. SQLite does not notice that while its cache has all the
// pages that it needs.
func (f *File) TimedOut() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return errors.Is(f.err, ErrTimeout)
}

// use returns an error unless a transaction is running.
func (f *File) use() error {
	if !f.active {
		return fmt.Errorf("%w: there is no transaction", ErrInvalid)
	}
	f.usedAt = time.Now()
	return f.err
}

// useForWrite returns an error unless the transaction has the write lock.
func (f *File) useForWrite() error {
	if err := f.use(); err != nil || f.hold != nil {
		return err
	}
	if f.set == nil {
		return ErrReadOnly
	}
	if f.options.Unelected {
		return errDiskFull
	}
	return fmt.Errorf("%w: a write without the write lock", ErrInvalid)
}

// ReadPage fills page, which has PageSize bytes. Pages are numbered from 0, and are zero beyond the end.
func (f *File) ReadPage(number uint32, page []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := cmp.Or(f.use(), checkLength(page)); err != nil {
		return err
	}
	err := f.read(number, page)
	if number == 0 && f.pages > 0 {
		shiftCounters(page, f.shift)
	}
	return err
}

func checkLength(page []byte) error {
	if len(page) != PageSize {
		return fmt.Errorf("%w: a page has %d bytes, but the only supported page size is %d", ErrInvalid, len(page), PageSize)
	}
	return nil
}

func (f *File) read(number uint32, page []byte) error {
	if f.dirty != nil {
		if found, err := (layers{f.dirty}).read(number, page); found {
			return err
		}
	}
	if found, err := f.layers.read(number, page); found {
		return err
	}
	f.view.ReadPage(f.stored, number, page)
	return f.view.Err()
}

// WritePage replaces a page, and extends the database if necessary.
func (f *File) WritePage(number uint32, page []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := cmp.Or(f.useForWrite(), checkLength(page), f.checkSize(int64(number)+1)); err != nil {
		return err
	}
	limit := cmp.Or(f.options.MaxChange, DefaultMaxChange)
	if _, again := f.writable().pages[number]; !again && int64(len(f.dirty.pages)+1)*PageSize > limit {
		return fmt.Errorf("%w: one transaction may change %d bytes: use smaller transactions", ErrFull, limit)
	}
	if number == 0 {
		if err := checkHeader(page); err != nil {
			return err
		}
		unshifted := [PageSize]byte(page)
		page = unshifted[:]
		shiftCounters(page, -f.shift)
	}
	return f.write(number, page)
}

// checkSize returns an error if the database may not grow to a number of pages.
func (f *File) checkSize(pages int64) error {
	if f.stored == nil || pages <= int64(f.pages) {
		return nil
	}
	return checkLimit(pages, f.sizeLimit(f.stored))
}

func (f *File) sizeLimit(stored *store.Database) int64 {
	return min(cmp.Or(f.options.MaxSize, stored.MaxSize, DefaultMaxSize), store.MaxPages*PageSize)
}

func checkLimit(pages, limit int64) error {
	if pages*PageSize > limit {
		return fmt.Errorf("%w: its size limit is %d bytes: delete data, or raise size in its [sql] section", ErrFull, limit)
	}
	return nil
}

// writable returns the layer for the transaction's writes.
func (f *File) writable() *layer {
	if f.dirty == nil {
		f.dirty = newLayer(f.tempFile())
		f.dirty.name = f.options.Name
		if f.pages == 0 && store.IsObject(f.key.name) {
			f.dirty.floor = 0 // an empty object may be deleted at any time, so the commit must not build on it
		}
	}
	return f.dirty
}

func (f *File) tempFile() func() (*os.File, error) {
	if g, ok := f.source.(*replica.Group); ok {
		return g.TempFile
	}
	return nil
}

func (f *File) write(number uint32, page []byte) error {
	err := f.writable().write(number, page)
	if err == nil {
		f.pages = max(f.pages, number+1)
	}
	return err
}

// Truncate sets the number of pages.
func (f *File) Truncate(pages uint32) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := cmp.Or(f.useForWrite(), f.checkSize(int64(pages))); err != nil {
		return err
	}
	f.truncate(pages)
	return nil
}

func (f *File) truncate(pages uint32) {
	if pages < f.pages {
		f.writable().truncate(pages, f.pages)
	} else if pages > f.pages {
		f.writable()
	}
	f.pages = pages
}
