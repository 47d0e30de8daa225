// Package state keeps what functions want to remember: buckets of keys and values, each on one node, its home, among
// those that the function's hard rules allow. A guest reaches them as http://<bucket>.state.internal/<key> from
// wherever it runs. Package engine has the bytes on the disk; this one knows where they live, what a request may be
// told (route.go, serve.go), and what becomes of them when their home changes (part.go, copy.go, move.go).
//
// It decides nothing together with others: who is home stands in the cluster's records, and each node follows them.
// New starts nothing. Run owns all goroutines but those of the engine, which Close ends.
package state

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/state/engine"
)

// Config says what a Service rests on.
type Config struct {
	Dir     string // the engine's folder; made when there is state to keep
	Socket  string // where the process that has Dir answers another one for the same node; "" = nowhere
	Self    perigee.NodeClaims
	View    func() *perigee.View
	Watch   func(context.Context) <-chan struct{}          // gets a value when the View changed, and is closed when ctx ends
	Control func(perigee.NodeID) http.RoundTripper         // to what Handle serves on another node
	Bulk    func(perigee.NodeID) http.RoundTripper         // the same, for much data
	Peer    func(*http.Request) (perigee.NodeClaims, bool) // the node that sent a request

	// Claim has the cluster know that this node is the home of a function's state, and returns when it is on disk
	// and in the View.
	Claim func(ctx context.Context, function string, number uint64, standby perigee.NodeID) error
	Full  func() error // why there is no room on the disk; nil = there is some
	Stuck func()       // asks for a new process, since the engine hangs; optional

	// Rollout returns the progress of a function's live revision, or nil once it runs everywhere. It is optional.
	Rollout func(*perigee.View, *perigee.Function) *placement.Rollout

	NATS   NATS
	Logger *slog.Logger // default slog.Default()
}

// Service is one node's part in the state of all functions. Its methods are safe for concurrent use.
type Service struct {
	cfg  Config
	log  *slog.Logger
	nats *engine.Remote
	hot  atomic.Int64 // bytes of values in memory

	listings listings

	mu     sync.Mutex // guards what follows
	engine *engine.Engine
	parts  map[string]*part // by function
	closed bool
	shared *http.Server // for another process of this node
}

// New returns a Service. It starts nothing.
func New(c Config) *Service {
	return &Service{cfg: c, log: cmp.Or(c.Logger, slog.Default()), nats: engine.NewRemote(c.NATS.RemoteConfig), parts: map[string]*part{}}
}

// Close ends the engine. Requests that come later are refused.
func (s *Service) Close() {
	s.endSharing()
	s.nats.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.engine != nil {
		s.engine.Close()
		s.engine = nil
	}
}

// Found makes this node the home of a function's state if there is none yet.
func (s *Service) Found(ctx context.Context, function string) error {
	if len(s.cfg.View().Desired.Homes[function]) > 0 {
		return nil
	}
	return s.cfg.Claim(ctx, function, 1, "")
}
