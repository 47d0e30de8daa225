// Package objectdb stores Durable Objects. Each one is a SQL database in its function's group (package pagedb), with an
// optional alarm. Keys and values are a table of that database.
//
// A Storage belongs to one instance of an object, and to one Raft term of the primary. Two instances can overlap during a
// partition, but only one can commit. The instance never waits for Raft: its writes form an implicit transaction that ends
// when the instance next waits for an event. Instead, each of its outputs waits for a Ticket.
//
// For each function with objects that it leads, the Service has one goroutine, which starts the alarms. Each commit and each
// barrier has one while it is in flight. They all end with the term, or with Close.
//
// If a function has further cells, each of them has its own terms. Package objectmove decides which cell owns an object, and a
// Storage also belongs to one epoch of that ownership.
//
// The commands of operators travel to the primary as POST /objectdb/FUNCTION/OPERATION.
//
// The methods of a Storage are synchronous, and borrow a sqlrun connection that objects share. Package node/object offers them
// to guests. A Ticket completes with the commit of the writes before it. A response or call that follows no write waits for a
// Barrier instead. If either fails, the storage fails and the instance is destroyed.
//
// An alarm stays stored until its handler's last transaction deletes it, so a new primary repeats it. Package store names
// objects with blobs and counts them per namespace, so no listing or sweep walks them. An object without pages or an alarm
// is deleted.
package objectdb

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb/objectmove"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/store"
)

// The SQLite connections of all objects on a node. An object has one only during a call, or while its transaction is open.
const (
	maxConnections = 1024 // one function may use a quarter of them
	defaultMemory  = 256 << 20
	// warmConnections is how many connections a function keeps before its objects take over each other's.
	warmConnections = 32
)

// ID identifies an object within its namespace.
type ID = store.ObjectID

// ParseID parses 64 hexadecimal digits.
func ParseID(text string) (ID, error) {
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != len(ID{}) {
		return ID{}, fmt.Errorf("invalid object ID %.80q: expected 64 hexadecimal digits", text)
	}
	return ID(b), nil
}

func formatID(id ID) string { return hex.EncodeToString(id[:]) }

// Ref names an object.
type Ref struct {
	Function, Namespace string
	ID                  ID
}

func (r Ref) database() string { return store.ObjectDatabase(r.Namespace, r.ID) }

// Config holds the dependencies of a Service. Only Pages is required.
type Config struct {
	Pages *pagedb.Set
	// Write commits a command, like group.Service.Write. The default is Group.Propose.
	Write func(ctx context.Context, g *replica.Group, c *store.Command, needsSpace bool) (store.Result, error)
	// Now is the clock by which alarms are due. The default is time.Now.
	Now     func() time.Time
	Memory  int64        // limit for all SQLite connections, in bytes; default 256 MiB
	TempDir string       // directory for scratch files; default os.TempDir()
	Full    func() error // returns an error while the disk is too full for scratch files
	Logger  *slog.Logger // default slog.Default()

	// BackedUp returns, on the leader of a cell, the highest log index that continuous backup has saved. The cell from which an
	// object has moved keeps its copy until then. The default is math.MaxUint64, as without continuous backup.
	BackedUp func(group.Key) uint64
	// ForgetAfter is how long an empty object keeps its place. The default is objectmove.DefaultForgetAfter.
	ForgetAfter time.Duration
	// Peers connects a cell to the others. The default is to route through the groups that Register gets.
	Peers func(group.Key) objectmove.Peers
}

// Service is one node's part in the storage of all objects. Its methods are safe for concurrent use, except for Register,
// HandleAlarms, HandleReports, HandleInUse, HandleAnyInUse and ObserveDroppedAlarms.
type Service struct {
	cfg      Config
	pool     *sqlrun.Pool
	sessions atomic.Uint64  // numbers the keys of the pool
	work     sync.WaitGroup // the goroutines of the terms

	runAlarm     func(context.Context, Alarm) error
	report       func(Reader, []byte) (any, error)
	alarmDropped func(Alarm, error)             // may be nil
	inUse        func(*replica.Group, Ref) bool // may be nil
	replaced     func(*replica.Group, Ref)      // may be nil
	anyInUse     func(*replica.Group) bool      // may be nil

	// These are set by Register.
	groups *group.Service
	view   func() *perigee.View
	kind   *group.Kind
	moves  *group.Kind

	mu     sync.Mutex // guards the fields below, and term.open
	terms  map[*replica.Group]*term
	closed bool
}

// term is the time during which this node leads a group without interruption. In the term 0, objects can only read: see
// replica.Group.ServingTerm.
type term struct {
	service *Service
	group   *replica.Group
	key     group.Key
	number  uint64
	ctx     context.Context
	end     context.CancelCauseFunc
	open    map[Ref]*Storage
	alarms  alarmTimer

	cell     *objectmove.Cell
	runsCell bool // Cell.Run has started; guarded by Service.mu

	noSpace atomic.Uint64 // counts the commits that failed for lack of space, other than that of their object
}

var errTermEnded = fmt.Errorf("the primary of the object has changed: %w", replica.ErrNotLeader)

// endCause explains why a term or a Storage has ended with an error of its group or of a commit.
func endCause(err error) error {
	if errors.Is(err, store.ErrDiskFull) {
		return replica.ErrDiskFull
	}
	if errors.Is(err, ErrMoved) {
		return ErrMoved
	}
	return errTermEnded
}

// New returns a Service. It starts nothing.
func New(c Config) *Service {
	if c.Write == nil {
		c.Write = func(ctx context.Context, g *replica.Group, c *store.Command, _ bool) (store.Result, error) {
			return g.Propose(ctx, c)
		}
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Logger = cmp.Or(c.Logger, slog.Default())
	pool := sqlrun.Config{
		Connections: maxConnections,
		Memory:      cmp.Or(c.Memory, defaultMemory),
		ReuseFrom:   warmConnections,
		TempDir:     c.TempDir,
		Full:        c.Full,
	}
	return &Service{cfg: c, pool: sqlrun.NewPool(pool), terms: map[*replica.Group]*term{}}
}

// Stats returns the number of objects whose storage is open, and the SQLite connections with their memory in bytes.
func (s *Service) Stats() (open, connections int, memory int64) {
	connections, memory = s.pool.Stats()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.terms {
		open += len(t.open)
	}
	return open, connections, memory
}

// Close fails the storage of all objects, waits for the running alarms, and frees the idle connections.
func (s *Service) Close() {
	s.mu.Lock()
	s.closed = true
	for _, t := range s.terms {
		t.end(errTermEnded)
	}
	s.mu.Unlock()
	s.work.Wait()
	s.pool.Expire(time.Now(), func(string) bool { return false })
}

// Lead starts the alarms of a group's objects, if this node leads it. After Register, the Service does that by itself.
func (s *Service) Lead(g *replica.Group) error {
	_, err := s.termOf(g)
	return err
}

// termOf returns the present term of a group, or replica.ErrNotLeader.
func (s *Service) termOf(g *replica.Group) (*term, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.terms[g]; t != nil && t.endIfSuperseded() == nil {
		t.startCell()
		return t, nil
	}
	number, err := g.ServingTerm()
	if err != nil || s.closed {
		return nil, replica.ErrNotLeader
	}
	t := &term{service: s, group: g, key: group.KeyOf(g), number: number, open: map[Ref]*Storage{}}
	t.ctx, t.end = context.WithCancelCause(context.Background())
	t.alarms.changed = make(chan struct{}, 1)
	t.cell = t.newCell()
	t.startCell()
	s.terms[g] = t
	s.work.Go(func() {
		t.run()
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.terms[g] == t {
			delete(s.terms, g)
		}
	})
	return t, nil
}

// startCell starts the upkeep of moves once the function has cells. The caller holds Service.mu.
func (t *term) startCell() {
	if !t.runsCell && !t.isReadOnly() && hasCells(t.group) {
		t.runsCell = true
		t.service.work.Go(t.cell.Run)
	}
}

// endIfSuperseded ends the term if the group has moved on, and returns an error once it has ended.
func (t *term) endIfSuperseded() error {
	if err := t.group.CheckTerm(t.number); err != nil {
		t.end(endCause(err))
	}
	return context.Cause(t.ctx)
}

func (t *term) isReadOnly() bool { return t.number == 0 }

// openFile returns an object's file, which works only in this term and until the object moves. It fails like Service.Owns.
func (t *term) openFile(ref Ref, o pagedb.Options) (*pagedb.File, error) {
	epoch, err := t.epochOf(ref)
	if err != nil {
		return nil, err
	}
	o.Term, o.Unelected, o.Epoch = t.number, t.isReadOnly(), epoch
	return t.service.cfg.Pages.Open(t.group, ref.database(), o), nil
}

// propose commits operations in this term.
func (t *term) propose(ctx context.Context, ops ...store.Op) error {
	if t.isReadOnly() {
		return replica.ErrDiskFull
	}
	c := &store.Command{ID: store.NewRequestID(t.group.Now()), Term: t.number, Ops: ops}
	result, err := t.service.cfg.Write(ctx, t.group, c, c.Grows())
	if err == nil && result.Failure != store.Succeeded {
		return fmt.Errorf("the command was refused with failure %d", result.Failure)
	}
	return err
}

// failOpen fails the Storage of an object, if it has one.
func (t *term) failOpen(ref Ref, cause error) {
	t.service.mu.Lock()
	defer t.service.mu.Unlock()
	if st := t.open[ref]; st != nil {
		st.fail(cause)
	}
}

// The causes with which a Storage ends, besides the errors of the database.
var (
	ErrClosed   = errors.New("the storage of the object is closed")
	ErrReplaced = errors.New("another instance of the object has started")
	ErrDeleted  = errors.New("an operator has deleted or replaced the storage of the object")
)
