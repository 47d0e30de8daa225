// Package locality decides where Durable Objects live. Package objectdb carries out its moves.
//
// Any node chooses the anchor for a new object from its View (choose.go). The leader of a cell keeps a Meter for each object
// in use, and moves the object when another region has been clearly better for a while (decide.go, follow.go). It sends all
// objects back if they should be at the primary (gather.go). Nodes tell each other the rest through Row.Objects (report.go).
//
// Distances are estimated from the regions' coordinates, so that all nodes agree and jitter moves nothing. Nothing here is
// stored, apart from the Placement of a move. Service.Run owns all goroutines.
package locality

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

const (
	roundInterval   = 2 * time.Second
	concurrentMoves = 4
	maxQueuedMoves  = 256
)

// Config holds the dependencies of a Service. Only Run needs those after View.
type Config struct {
	Self perigee.NodeClaims
	View func() *perigee.View

	Groups  Groups
	Cells   Cells
	Objects Objects
	// Flags returns ObjectsCrowded and ObjectsPinned, if they apply to a function on this node.
	Flags   func(*perigee.View, *perigee.Function) perigee.ObjectFlags
	Publish func(map[string]perigee.ObjectFlags) // sets Row.Objects
	Logger  *slog.Logger                         // default slog.Default()
}

// Groups is implemented by group.Service.
type Groups interface {
	Fallback(*perigee.View, *perigee.Function) *perigee.Manifest
}

// Cells is implemented by group.CellService.
type Cells interface {
	EnsureCell(ctx context.Context, function string, anchor perigee.NodeID, j objectid.Jurisdiction) (group.Key, error)
}

// Objects gives access to the objects of the cells that this node leads.
type Objects interface {
	// Owns fails unless the cell owns the object.
	Owns(group.Key, objectdb.Ref) (objectdb.Ownership, error)
	// Stored yields a cell's objects that have data. The caller may move them meanwhile.
	Stored(group.Key) iter.Seq[objectdb.Ref]
	Move(ctx context.Context, from group.Key, ref objectdb.Ref, to uint16, p objectdb.Placement, ifBusy IfBusy) error
}

// IfBusy says what a move does with an object whose calls, timers or waitUntil do not end promptly.
type IfBusy int

const (
	// Stay lets the move fail with ErrBusy.
	Stay IfBusy = iota
	// Interrupt ends the object's work, as a deploy does.
	Interrupt
)

// ErrBusy means that an object has stayed where it is, with its instance and its sockets.
var ErrBusy = errors.New("a move would interrupt the work of the object")

// Service is one node's part in placing objects. Its methods are safe for concurrent use.
type Service struct {
	cfg       Config
	layouts   sync.Map // *layout by layoutKey
	nearHosts nearHosts
	moves     chan move
	changed   chan struct{} // see Republish

	// Only the goroutine of Run uses these.
	classes  map[classKey]*classUse
	activeAt map[string]time.Time // by function

	mu           sync.Mutex // guards the fields below; acquired before the mutex of a Meter
	meters       map[meterKey]*Meter
	overloadedAt map[string]time.Time // by function
	warnedAt     time.Time
}

// New returns a Service.
func New(c Config) *Service {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return &Service{
		cfg:          c,
		moves:        make(chan move, maxQueuedMoves),
		changed:      make(chan struct{}, 1),
		classes:      map[classKey]*classUse{},
		activeAt:     map[string]time.Time{},
		meters:       map[meterKey]*Meter{},
		overloadedAt: map[string]time.Time{},
	}
}

// Run moves objects and publishes this node's flags until ctx is canceled.
func (s *Service) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	for range concurrentMoves {
		workers.Go(func() { s.runMoves(ctx) })
	}
	workers.Go(func() { s.runGathering(ctx) })
	tick := time.NewTicker(roundInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.changed:
		case <-tick.C:
			s.followUsers(time.Now())
			s.layouts.Clear() // of removed functions too
		}
		s.cfg.Publish(s.report(time.Now()))
	}
}
