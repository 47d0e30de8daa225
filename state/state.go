// Package state stores the buckets, queues and trigger records of functions. A guest reaches a bucket at
// http://BUCKET.state.internal/KEY from any node.
//
// Each function has one database (package internal/storage/store), replicated by one Raft group (package internal/storage/replica) among
// the nodes that its placement allows. This package gives requests their meaning, routes them to the group's leader,
// chooses the members, and converts the data of earlier releases. The leader is called the primary or the home. It
// announces itself in a Home record, which is only a routing hint: a request that reaches another node is redirected.
//
// New starts nothing. The replicas start with the first request or with Run, and Close ends them.
package state

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/state/engine"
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

	// Claim publishes a Home record for this node, and returns once the record is on disk and in the View.
	Claim func(ctx context.Context, function string, number uint64, standby perigee.NodeID) error
	Full  func() error // returns an error while the disk is too full for new data
	Stuck func()       // requests a new process, because the reader of an earlier release's data hangs; optional

	// Rollout returns the progress of a function's live revision, or nil once it runs everywhere. It is optional.
	Rollout func(*perigee.View, *perigee.Function) *placement.Rollout
	// RTT returns the measured round-trip time to a node. It is optional.
	RTT func(perigee.NodeID) (time.Duration, bool)
	// Upgrading reports that the process that this one replaces is still running. It is optional.
	Upgrading func() bool

	NATS   NATS
	Logger *slog.Logger // default slog.Default()

	// Observe is called after each bucket request of a guest. It may be nil.
	Observe func(write bool, status int, elapsed time.Duration)
}

// Service is one node's part in the state of all functions. Its methods are safe for concurrent use.
type Service struct {
	cfg              Config
	log              *slog.Logger
	nats             *engine.Remote
	listings         keyListingCache
	jobs             backgroundJobs
	legacy           legacyData
	changedFunctions changedFunctionSet

	storage              atomic.Pointer[storage] // nil until the directory is open
	shuttingDown         atomic.Bool             // the node is shutting down and is transferring its leaderships (HandOn)
	handingToNextProcess atomic.Bool             // an upgrade is handing the state directory to the next process (Release)
	dirReleased          atomic.Bool             // the directory belongs to the next process

	openMu sync.Mutex // held while the directory is opened or closed; guards closed
	closed bool

	setAsideMu    sync.Mutex        // guards asides
	setAsideCache map[string][]Kept // buckets of the databases that were set aside, by directory
}

// New returns a Service. It starts nothing.
func New(c Config) *Service {
	s := &Service{cfg: c, log: cmp.Or(c.Logger, slog.Default()), nats: engine.NewRemote(c.NATS.RemoteConfig)}
	s.jobs.ctx, s.jobs.cancel = context.WithCancel(context.Background())
	s.changedFunctions.signal = make(chan struct{}, 1)
	return s
}

// Close stops the replicas and closes their files. Later requests are refused.
func (s *Service) Close() {
	s.closeStorage()
	s.nats.Close()
}

func (s *Service) upgrading() bool { return s.cfg.Upgrading != nil && s.cfg.Upgrading() }

// Found creates the state of a function on this node, unless it has a primary already.
func (s *Service) Found(ctx context.Context, function string) error {
	if len(s.cfg.View().Desired.Homes[function]) > 0 {
		return nil
	}
	st, err := s.awaitStorage(ctx)
	if err != nil {
		return err
	}
	if st.replicaHost.Group(function) == nil {
		db, err := st.replicaHost.Stage()
		if err != nil {
			return err
		}
		defer st.replicaHost.Discard(db)
		if err := s.createGroup(st, function, 1, db); err != nil && st.replicaHost.Group(function) == nil { // if a group exists, a concurrent deploy created it first
			return err
		}
	}
	return s.announceNewGroup(ctx, function)
}
