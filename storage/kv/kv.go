// Package kv stores the buckets, queues and trigger records of functions. A guest reaches a bucket at
// http://BUCKET.state.internal/KEY from any node.
//
// This package gives bucket requests their meaning, and dumps and restores buckets. It stores them in the function's
// replica group (package storage/group), which routes each request to the primary and handles failover. The
// primary is also called the home.
//
// New starts nothing. The replicas start with the first request or with Run, and Close ends them.
package kv

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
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
	// Clock dates writes, and says whether data may expire. Without it, the system clock is trusted.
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
	// Moved is called when an automatic move, decided at a time, has made this node a primary. It may be called for the same
	// move again, and must not block. It is optional.
	Moved func(function string, at time.Time, reason string)

	NATS   NATS
	Logger *slog.Logger // default slog.Default()

	// Observe is called after each bucket request of a guest. It may be nil.
	Observe func(write bool, status int, elapsed time.Duration)
}

// Service is one node's part in the state of all functions. Its methods are safe for concurrent use.
type Service struct {
	cfg         Config
	log         *slog.Logger
	nats        *nats.Remote
	listings    keyListingCache
	groups      *group.Service
	kind        *group.Kind
	unconverted unconvertedData
	holder      Holder

	appliedLimits sync.Map // the limitSource of each function at its last write

	setAsideMu    sync.Mutex        // guards asides
	setAsideCache map[string][]Kept // buckets of the databases that were set aside, by directory
}

// New returns a Service. It starts nothing.
func New(c Config) *Service {
	s := &Service{cfg: c, log: cmp.Or(c.Logger, slog.Default()), nats: nats.NewRemote(c.NATS.RemoteConfig)}
	s.kind = s.newKind()
	s.groups = group.New(group.Config{
		Dir:       c.Dir,
		Socket:    c.Socket,
		Self:      c.Self,
		View:      c.View,
		Watch:     c.Watch,
		Control:   c.Control,
		Bulk:      c.Bulk,
		Peer:      c.Peer,
		Claim:     c.Claim,
		ClaimCell: c.ClaimCell,
		Full:      c.Full,
		Room:      c.Room,
		Spare:     c.Spare,
		GiveWay:   c.GiveWay,
		Disk:      c.Disk,
		RTT:       c.RTT,
		Gone:      c.Gone,
		Upgrading: c.Upgrading,
		Moved:     c.Moved,
		Logger:    s.log,
		Fallback:  s.fallbackManifest,
		Legacy:    s.newLegacyReader,
		Clock:     c.Clock,
	})
	s.kind.Routes = s.peerRoutes()
	s.groups.Register(s.kind)
	return s
}

// Close stops the replicas and closes their files. Later requests are refused.
func (s *Service) Close() {
	s.groups.Close()
	s.nats.Close()
}
