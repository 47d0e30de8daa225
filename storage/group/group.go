// Package group runs the replica group of each function. It chooses the members, routes calls to the primary, and
// handles failover. It does not know what the calls mean: each kind of storage, such as the buckets of package kv,
// registers a Kind whose handlers run on the primary.
//
// A function has one database (package store), which one Raft group (package replica) replicates among the nodes that
// the function's placement allows. The leader is called the primary. It announces itself in a Primary record,
// which is only a routing hint: a node that is not the primary answers 421 and names the primary in Perigee-Primary.
//
// That group is cell 0. Durable Objects can also live in further cells, each a group of its own around an anchor node
// (cell.go). Cell 0 keeps their registry, in which the CellService records when they begin (newcell.go) and end
// (retiredcell.go, cellupkeep.go). A restore replaces them all (cellfork.go). A Key names any of these groups.
// Cell 0 itself is deleted once its function and its stores are gone (deletion.go), and the name can be used again (reuse.go).
//
// The primary moves towards its traffic (follow.go). Other nodes can serve reads with a bounded staleness (reader.go) from
// read replicas, which are not members of the group (feed.go). A Session lets a request see its own writes there.
// One proof of leadership serves a request's reads at the primary (proof.go), and a lease spares it the wait (lease.go).
// Writes beyond the capacity of a group wait or are refused before they are sent (admission.go).
//
// Nodes talk HTTP to each other (peers.go), and so do the two processes of an upgrade, over a Unix socket (upgrade.go).
// The paths, the headers and the layout of Primary.Number (claim.go) are shared with released versions. Data in the format
// of an earlier release is reached only through the Legacy interface.
//
// New starts nothing. The replicas start with the first call or with Run. Close ends them and all background jobs.
package group

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/store"
)

// Config holds the dependencies of a Service.
type Config struct {
	Dir     string // directory for function state; created on first use
	Socket  string // Unix socket over which the two processes of an upgrade share the state; "" = none
	Self    perigee.NodeClaims
	View    func() *perigee.View
	Watch   func(context.Context) <-chan struct{}          // signals changes of the View, and is closed when the context is canceled
	Control func(perigee.NodeID) http.RoundTripper         // reaches Handle on another node, and streams request bodies
	Bulk    func(perigee.NodeID) http.RoundTripper         // like Control, for large transfers
	Peer    func(*http.Request) (perigee.NodeClaims, bool) // returns the node that sent a request

	// Claim publishes a Primary record for this node, and returns once the record is on disk and in the View.
	Claim func(ctx context.Context, function string, number uint64, standby perigee.NodeID) error
	// ClaimCell is Claim for the groups of a function with further cells. Without it, no cell can be created.
	ClaimCell func(ctx context.Context, key perigee.CellKey, h perigee.Primary) error
	Full      func() error // returns an error while the disk is too full for new data

	// Rollout returns the progress of a function's live revision, or nil once it runs everywhere. It is optional.
	Rollout func(*perigee.View, *perigee.Function) *placement.Rollout
	// Clock dates writes, and says whether data may expire. It is optional.
	Clock *clustertime.Clock
	// Room returns the bytes that can be written before the disk counts as full. It is optional.
	Room func() int64
	// Spare returns an error while the disk is too short of space for copies that are not essential. It is optional.
	Spare func() error
	// GiveWay deletes optional copies for a transfer that lacks some bytes of disk space. It is optional.
	GiveWay func(missing int64)
	// Disk returns the speed of the disk. It is optional.
	Disk func() machine.DiskSpeed
	// RTT returns the measured round-trip time to a node. It is optional.
	RTT func(perigee.NodeID) (time.Duration, bool)
	// Gone reports that a node has been silent for too long to wait for it. Without it, a node is gone once it is declared dead.
	Gone func(perigee.NodeID) bool
	// Upgrading reports that the process that this one replaces is still running. It is optional.
	Upgrading func() bool
	// Moved is called when an automatic move, decided at a time, has made this node a primary. After a restart, it is called
	// for that move again. It must not block. It is optional.
	Moved func(function string, at time.Time, reason string)

	Logger *slog.Logger // default slog.Default()
}

// Service is one node's part in the groups of all functions. Its methods are safe for concurrent use, except Register.
type Service struct {
	cfg              Config
	log              *slog.Logger
	kinds            []*Kind
	legacy           Legacy
	cells            *CellService
	buffers          buffers.Budget
	jobs             backgroundJobs
	changedFunctions changedFunctionSet
	claimErrors      sync.Map // by Key: the error of the last Claim, if it failed
	claiming         sync.Map // by Key: the *sync.Mutex that is held during a Claim
	founding         sync.Map // the functions for which Found is running
	readers          sync.Map // by function: its *reader, while there are local reads or its copy rests
	meters           sync.Map // by function: its *trafficMeter, while this node is the primary
	reportedMoves    sync.Map // by function: the time of the last move that was passed to Config.Moved
	moves            sync.Map // by Key: a pointer to the destination of the move that this node is carrying out
	successors       sync.Map // by Key: the NodeID to which Release has left a group
	resigned         sync.Map // the functions with a single instance that Release has left to another primary
	refusals         sync.Map // by refusalKey: its refusal
	claims           roomClaims
	reservations     reservations
	sockets          openSockets
	returning        returningRegions
	admission        admission
	writeOutcomes    WriteOutcomes

	keptCopies          atomic.Pointer[map[string]bool] // see KeepCopies
	unappliedEntryBytes atomic.Int64                    // the size of the commands in proposeWithoutEviction

	storage              atomic.Pointer[Storage]   // nil until the directory is open
	shuttingDown         atomic.Bool               // the node is shutting down and is transferring its leaderships (HandOn)
	handingToNextProcess atomic.Bool               // an upgrade is handing the state directory to the next process (Release)
	dirReleased          atomic.Bool               // the directory belongs to the next process
	releasedAt           atomic.Pointer[time.Time] // when Release began; set together with dirReleased

	openMu sync.Mutex // held while the directory is opened or closed; guards closed
	closed bool
}

// New returns a Service. It starts nothing.
func New(c Config) *Service {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	s := &Service{cfg: c, log: c.Logger}
	s.jobs.ctx, s.jobs.cancel = context.WithCancel(context.Background())
	s.changedFunctions.signal = make(chan struct{}, 1)
	s.reservations.until, s.reservations.closing = map[string]time.Time{}, map[string]bool{}
	s.cells = &CellService{groups: s, cfg: &s.cfg, log: s.log}
	return s
}

// Register adds a kind of storage. It must be called before Handle, Run and the first call.
func (s *Service) Register(k *Kind) {
	if k.Decode != nil {
		k.FromPeer, k.FromProcess = k.decodeFor(s.ServeForwarded), k.decodeFor(s.Route)
	}
	if k.Legacy != nil {
		s.legacy = k.Legacy
	}
	s.kinds = append(s.kinds, k)
}

// Config returns the configuration, for kinds of storage that have the same dependencies.
func (s *Service) Config() Config { return s.cfg }

// Upgrading reports whether the process that this one replaces is still running.
func (s *Service) Upgrading() bool { return s.cfg.Upgrading != nil && s.cfg.Upgrading() }

// Fallback returns the manifest of the previous revision while that revision still serves, which is during a
// rollout and after a failed one. Otherwise it returns nil.
func (s *Service) Fallback(v *perigee.View, fn *perigee.Function) *perigee.Manifest {
	if fn == nil || s.cfg.Rollout == nil || len(fn.Kept) == 0 {
		return nil
	}
	if r := s.cfg.Rollout(v, fn); r != nil && r.Stage != placement.StageAll {
		for _, rev := range fn.Kept {
			if rev.ID == r.Before {
				return &rev.Manifest
			}
		}
	}
	return nil
}

// Found creates the state of a function on this node, unless it has a primary already. If it fails, it leaves no empty
// group behind, which could later supersede one that has data.
func (s *Service) Found(ctx context.Context, function string) error {
	s.KeepForDeploy(ctx, function)
	return s.found(ctx, function, firstGeneration)
}

func (s *Service) found(ctx context.Context, function string, generation func(*perigee.View, Key) uint64) error {
	// Concurrent calls for one function take turns.
	for {
		if _, busy := s.founding.LoadOrStore(function, true); !busy {
			break
		}
		if !backoff.Sleep(ctx, leaderPollInterval) {
			return context.Cause(ctx)
		}
	}
	defer s.founding.Delete(function)

	if len(s.cfg.View().Desired.Primaries[function]) > 0 {
		return nil
	}
	st, err := s.AwaitStorage(ctx)
	if err != nil {
		return err
	}

	// A group that exists here without a recorded primary lacks only its announcement, unless it was deleted.
	if g := st.Replicas.Group(function); g != nil && g.Status().Group > lastDeletedGroup(s.cfg.View(), function) {
		return s.announceOnceLeader(ctx, Main(function))
	}

	db, err := st.Replicas.Stage()
	if err != nil {
		return err
	}
	defer st.Replicas.Discard(db) // deletes nothing once CreateGroup has moved the database into place

	// Without a Chooser, the group would pass for one of an earlier release, whose primary does not follow its traffic.
	// The write need not be durable, because CreateGroup syncs the database.
	if err := db.Update(store.NoSync, func(tx *store.Tx) error {
		tx.SetSettings(store.Settings{Chooser: store.ChosenAutomatically})
		return nil
	}); err != nil {
		return err
	}

	if err := s.CreateGroup(st, Main(function), generation(s.cfg.View(), Main(function)), db); err != nil {
		return err
	}

	// A canceled Claim might still take effect.
	if err = s.announceOnceLeader(context.WithoutCancel(ctx), Main(function)); err != nil {
		if g := st.Replicas.Group(function); g != nil && LatestPrimary(s.cfg.View(), function) == nil {
			g.Delete()
		}
	}
	return err
}

// Self returns the claims of this node.
func (s *Service) Self() perigee.NodeClaims { return s.cfg.Self }
