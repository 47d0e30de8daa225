// Package pagedb presents a replicated SQL database as a file of pages. It contains no SQL: the node's SQLite and the
// SQLite inside a guest use the same File.
//
// Each database has one write lock, at the primary. A commit joins a batch in memory and releases the lock, and the batches
// are proposed to the group in order, a few at a time (early.go).
// The next writer builds on the unconfirmed pages, so no answer may leave before
// File.Wait has returned, or File.ConfirmReading for the transaction's Reading. Readers see only committed pages, and never
// block the writer.
//
// A batch belongs to one Raft term and is never forwarded. It has no timeout, so it cannot be applied after its failure
// was reported, except by the next leader. Each database with unconfirmed batches has one goroutine, which ends with them
// or with the leadership, and one for each further command in flight and for each waiting writer.
//
// File.Confirm also proves that the node still leads, which a writer's own commit does at no extra cost. A batch contains
// the old bytes of each page XOR the new ones. Only the primary runs SQL, so random() and SQLite versions cannot make
// replicas differ. A planned handover first lets running transactions finish.
//
// Package store applies the differences to pages that are rows of the function's database, and keeps them as history,
// because XOR also undoes. Above 256 pages, a transaction is staged invisibly in parts, published by its last entry, and
// merged by later sweeps.
//
// SQLite validates its caches by two counters in the file header, which can repeat after a lost batch or a promotion.
// pagedb shows them with another shift in each history, so a connection inside a guest drops its caches by itself.
package pagedb

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// PageSize is the only page size that a database may have.
const PageSize = store.PageSize

var (
	// ErrBusy means that another transaction has the write lock, or has written since this one began.
	ErrBusy = errors.New("the database is locked")
	// ErrOutdated is ErrBusy for a reader that wants to write, although another transaction has committed since its snapshot.
	ErrOutdated = fmt.Errorf("%w", ErrBusy)
	// ErrFull means that a write exceeds a size limit or the space on a disk.
	ErrFull = errors.New("the database is full")
	// ErrReadOnly is returned for a write to a copy.
	ErrReadOnly = errors.New("this copy of the database is read-only")
	// ErrTimeout means that a transaction was rolled back because of a time limit.
	ErrTimeout = errors.New("the transaction was rolled back")
	// ErrInvalid means that a page, a file or the order of calls is wrong.
	ErrInvalid = errors.New("invalid use of the database")
	// ErrNoHistory means that a version or a time cannot be restored.
	ErrNoHistory = errors.New("the history of the database does not include that point")
	// ErrAborted means that none of a File's writes since the last Wait were applied, and that its reads are void. It is
	// safe to repeat them.
	ErrAborted = errors.New("the transaction was not applied")
	// ErrRepeated means that another File has committed with the same receipt. Wait tells whether that commit is durable.
	ErrRepeated = errors.New("an earlier attempt has already committed")
	// ErrUnknown means that the primary was lost while it committed.
	ErrUnknown = errors.New("the primary of the database has changed; the transaction may or may not have been applied")
)

// aborted returns ErrAborted with a cause.
func aborted(cause error) error { return fmt.Errorf("%w: %w", ErrAborted, cause) }

// Config holds the dependencies of a Set. All are optional.
type Config struct {
	// Write commits a command, like group.Service.Write. The default is Group.Propose.
	Write func(ctx context.Context, g *replica.Group, c *store.Command, needsSpace bool) (store.Result, error)
	// CheckSpace returns an error while a database may not grow.
	CheckSpace func(replica.Status) error
	// CheckRoom returns an error if a write of some size would fill a disk.
	CheckRoom func(status replica.Status, size int64) error
}

// Set holds the locks and batches of the databases whose primary is this node. Its methods are safe for concurrent use.
type Set struct {
	cfg        Config
	overwrites overwrites

	mu        sync.Mutex // guards databases
	databases map[databaseKey]*database
}

type databaseKey struct {
	group *replica.Group
	name  string
}

// database is one database during one term. After a failed batch, another one takes its place.
type database struct {
	databaseKey
	set  *Set
	term uint64 // 0 for a sole voter that can read but is not elected, as on a full disk
	// token distinguishes the histories that connections may have seen, which include unconfirmed batches.
	token uint64

	lock    chan struct{} // has a value while a transaction has the write lock; waiters are served in order
	waiters atomic.Int32

	// A backlog lasts from a call of File.NoteRoundTrip until a writer finds the lock free.
	hasBacklog   atomic.Bool
	backlogSteps atomic.Int64 // counts its round trips, and the writers that get the lock during it

	users  atomic.Int32 // transactions and batches; raised only with Set.mu or by another user
	usedAt time.Time    // guarded by Set.mu
	broken atomic.Bool

	mu      sync.Mutex // guards the fields below
	batches []*batch   // those that are being proposed, and at most one that still takes commits
	failing bool       // see drainEarly
	commits uint64     // counts the transactions that have joined a batch

	lockTimeouts    int // with less than contentionWindow between them
	lastLockTimeout time.Time
}

// NewSet returns an empty Set.
func NewSet(c Config) *Set {
	if c.Write == nil {
		c.Write = func(ctx context.Context, g *replica.Group, c *store.Command, _ bool) (store.Result, error) {
			return g.Propose(ctx, c)
		}
	}
	if c.CheckSpace == nil {
		c.CheckSpace = func(replica.Status) error { return nil }
	}
	if c.CheckRoom == nil {
		c.CheckRoom = func(replica.Status, int64) error { return nil }
	}
	return &Set{cfg: c, databases: map[databaseKey]*database{}}
}

// addUser returns the present state of a database. The caller must lower its count of users afterwards.
func (s *Set) addUser(key databaseKey) (*database, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.databases[key]
	if d == nil || !d.isCurrent() {
		term, ok := termOf(key.group)
		if !ok {
			return nil, replica.ErrNotLeader
		}
		d = &database{databaseKey: key, set: s, term: term, token: rand.Uint64(), lock: make(chan struct{}, 1)}
		s.databases[key] = d
	}
	d.usedAt = time.Now()
	d.users.Add(1)
	return d, nil
}

func termOf(g *replica.Group) (term uint64, serves bool) {
	if status := g.Status(); status.IsLeader {
		return status.Term, true
	}
	return 0, g.Reads()
}

func (d *database) isCurrent() bool {
	term, serves := termOf(d.group)
	return serves && term == d.term && !d.broken.Load()
}

// idleLifetime is how long an unused database is remembered. Forgetting it empties the caches of its connections.
const (
	idleLifetime       = 10 * time.Minute
	idleObjectLifetime = 15 * time.Second
)

// Expire forgets the databases that are idle, or whose primary has changed.
func (s *Set) Expire(now time.Time) {
	s.overwrites.expire()

	s.mu.Lock()
	defer s.mu.Unlock()
	for key, d := range s.databases {
		if d.users.Load() != 0 {
			continue
		}

		idle := now.Sub(d.usedAt)
		isIdleObject := store.IsObject(key.name) && idle > idleObjectLifetime
		if idle > idleLifetime || !d.isCurrent() || isIdleObject {
			delete(s.databases, key)
		}
	}
}
