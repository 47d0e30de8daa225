// Package sqldb is the SQL service. It takes the statements of guests and operators on any node, sends them to the primary
// of the database's function, and runs them there with package sqlrun.
//
// A Conn is the caller's end of a connection. It keeps the connection's settings and sends them with each call, so the
// primary keeps nothing, unless there is an open transaction or a temporary table. The primary then holds the session under
// a token that the Conn has chosen.
//
// A call that cannot commit is simply repeated during a failover. One that can commit needs a receipt for that; see
// receipt.go.
//
// If a guest's Scope is Gated, its output waits for replication instead of its statements; see unconfirmed.go.
//
// The database of a tenant is served in the same way by the leader of its cell; see tenants.go and package tenant. That
// leader also migrates it while it is idle; see backfill.go.
//
// Between nodes, a call is POST /sql/FUNCTION/DATABASE. Both bodies are a line of JSON (callHead or replyHead), followed by
// the JSON of package sqlapi. The service's goroutines end with the calls or the transactions that start them, or are jobs
// of package group.
package sqldb

import (
	"cmp"
	"context"
	"io"
	"io/fs"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// warmConnections is a function's share of the default pool. Beyond it, its databases take over each other's connections, because
// opening one costs as much as six queries.
const warmConnections = 32

// Config holds the dependencies of a Service.
type Config struct {
	Self   perigee.NodeClaims
	View   func() *perigee.View
	Groups *group.Service
	Files  *pagedb.Set
	Pool   sqlrun.Config

	// MaxPause replaces the time limits of a guest's transaction, so that a debugger can stop inside one. Zero keeps them.
	MaxPause time.Duration

	// Only the databases of tenants need these.
	Objects  *objectdb.Service
	Locality *locality.Service
	// Migrations returns the migrations in a revision's bundle, as DATABASE/FILE.
	Migrations func(context.Context, *perigee.Revision) (fs.FS, error)

	// Observe is called after each call of a guest, with sqlapi.Error.Reason, "error" for any other error, or "ok". It is
	// optional.
	Observe func(write bool, outcome string, elapsed time.Duration)
}

// Service is one node's part in the SQL of all functions. Its methods are safe for concurrent use.
type Service struct {
	cfg  Config
	kind *group.Kind
	pool *sqlrun.Pool

	tenants  *tenant.Service
	progress *group.Kind // see MigrationProgress

	mu      sync.Mutex          // guards the maps
	held    map[string]*session // by token; a session is absent while a call uses it
	watched map[string]*session // by token; the sessions that expect heartbeats
	placed  map[placedKey]int   // see BeginRequest

	backfills map[backfillKey]*backfill
}

// New returns a Service, and registers it with the groups. It starts nothing.
func New(c Config) *Service {
	c.Pool.ReuseFrom = cmp.Or(c.Pool.ReuseFrom, warmConnections)
	s := &Service{cfg: c, pool: sqlrun.NewPool(c.Pool), held: map[string]*session{}, watched: map[string]*session{}, placed: map[placedKey]int{}}
	s.kind = &group.Kind{
		PeerPath:      "/sql",
		ProcessPath:   "/sql",
		Decode:        s.receive,
		Serve:         s.servePrimary,
		ServeStale:    s.serveReplica,
		Expire:        s.expire,
		CarriesProofs: true,
		InCells:       true,
	}
	c.Groups.Register(s.kind)
	s.tenants = tenant.New(tenant.Config{
		View:     c.View,
		Groups:   c.Groups,
		Objects:  c.Objects,
		Locality: c.Locality,
		Query:    s.queryCatalog,
	})
	if c.Objects != nil {
		s.backfills = map[backfillKey]*backfill{}
		s.registerBackfills()
	}
	return s
}

// Stats returns the number of SQLite connections on this node, and their memory in bytes.
func (s *Service) Stats() (connections int, memory int64) { return s.pool.Stats() }

// Close rolls back the open transactions and frees the idle connections.
func (s *Service) Close() {
	s.mu.Lock()
	held := s.held
	s.held = map[string]*session{}
	s.mu.Unlock()
	for _, session := range held {
		session.close()
	}
	s.pool.Expire(time.Now(), func(string) bool { return false })
}

// expire also drops the cached pages of a function whose state may no longer be on this node.
func (s *Service) expire(now time.Time) {
	v := s.cfg.View()
	s.pool.Expire(now, func(function string) bool {
		_, allowed := group.MayHandle(v, function, s.cfg.Self)
		return allowed
	})
}

// receive returns a decoder for the calls of another node or process.
func (s *Service) receive(function, name string, r *http.Request) (*group.Call, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxAdminRequestBytes+maxHeadBytes))
	if err != nil {
		return nil, err
	}
	c, err := decodeCall(body)
	if err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "%v", err)
	}

	if c.Tenant == nil && group.CellOf(r) != 0 {
		return nil, group.Errorf(http.StatusBadRequest, "the call to a further cell names no tenant")
	}

	lease := buffers.From(r.Context())
	if c.Resume { // its transaction may have the write lock
		lease.MarkUrgent()
	}
	if err := lease.Grow(r.Context(), len(body)*requestCopies); err != nil {
		// After a status from 500, the caller would have to assume that the call has run.
		return nil, group.Errorf(http.StatusTooManyRequests, "%v", err)
	}
	return s.newGroupCall(r.Context(), sqlrun.Key{Function: function, Database: name}, c, body), nil
}
