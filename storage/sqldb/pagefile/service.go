// Package pagefile serves SQL databases as files to guests that run their own SQLite, on any node that may hold the
// function's state. It also owns the node's pagedb.Set, and keeps the databases in line with the manifests.
//
// At the primary, a File calls package pagedb directly. Elsewhere, and in the other process of an upgrade, it uses one
// stream to the primary (protocol.go) and the node's cache of pages (cache.go). The primary runs one goroutine for each
// stream, which ends with it. With local reads, a reader uses this node's copy instead (localreads.go). The database of a
// tenant is looked up for each stream (tenant.go).
package pagefile

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
	"github.com/perigee-edge/perigee/storage/store"
)

// Config holds the dependencies of a Service.
type Config struct {
	Groups *group.Service
	View   func() *perigee.View
	// Resolve returns the owner of a database that a manifest binds from another function, if it may be used here. Without
	// it, such a database cannot be opened.
	Resolve func(m *perigee.Manifest, name string) (function, database string, err error)
	// Catalog is needed only for the databases of tenants. It is a function, because that service is built on Service.Set.
	Catalog func() *tenant.Service
	Logger  *slog.Logger // default slog.Default()
}

// Service is one node's part in the SQL databases of all functions. Its methods are safe for concurrent use.
type Service struct {
	cfg   Config
	log   *slog.Logger
	kind  *group.Kind
	set   *pagedb.Set
	cache pageCache
}

// New returns a Service, and registers it with the groups.
func New(c Config) *Service {
	s := &Service{cfg: c, log: cmp.Or(c.Logger, slog.Default())}
	s.set = s.newSet(s.write)
	s.kind = &group.Kind{
		PeerPath:      "/sqlfile",
		ProcessPath:   "/sqlfile",
		FromPeer:      s.receive,
		FromProcess:   s.receive,
		Serve:         s.serve,
		Upkeep:        s.startUpkeep,
		CarriesProofs: true,
		InCells:       true,
		Expire:        func(now time.Time) { s.set.Expire(now); s.cache.expire(now) },
	}
	c.Groups.Register(s.kind)
	return s
}

func (s *Service) newSet(write func(context.Context, *replica.Group, *store.Command, bool) (store.Result, error)) *pagedb.Set {
	return pagedb.NewSet(pagedb.Config{
		Write:      write,
		CheckSpace: s.cfg.Groups.CheckSpace,
		CheckRoom:  s.cfg.Groups.CheckRoom,
	})
}

// Set returns the databases whose primary is this node.
func (s *Service) Set() *pagedb.Set { return s.set }

// write implements pagedb.Config.Write.
func (s *Service) write(ctx context.Context, g *replica.Group, c *store.Command, needsSpace bool) (store.Result, error) {
	// The write lock limits the commits of a SQL database, but any number of objects can commit at once.
	if op := &c.Ops[0]; op.Pages != nil && store.IsObject(op.Bucket) {
		done, err := s.cfg.Groups.Admit(ctx, group.PendingWrite{
			Function:  g.Name(),
			Stores:    group.ObjectStores,
			Bytes:     len(op.Pages.Diff),
			Continues: op.Pages.Staged > 0,
		})
		if err != nil {
			return store.Result{}, err
		}
		defer done()
	}
	result, err := s.cfg.Groups.Write(ctx, g, c, needsSpace)
	if p, ok := errors.AsType[*group.StatusError](err); ok && p.Status == http.StatusInsufficientStorage {
		err = fmt.Errorf("%w: %v", pagedb.ErrFull, err)
	}
	return result, err
}

// newCall returns the call that opens a file. That changes nothing, so it can be repeated.
func (s *Service) newCall(key group.Key, name string, r *http.Request) *group.Call {
	return &group.Call{Kind: s.kind, Function: key.Function, Cell: key.Cell, Name: name, Request: r, Repeatable: true, ReadOnly: true}
}

// receive serves a stream from another node or process. If this node is not the primary, the sender opens another one.
func (s *Service) receive(function, name string, r *http.Request) (*http.Response, error) {
	return s.cfg.Groups.ServeForwarded(s.newCall(group.Key{Function: function, Cell: group.CellOf(r)}, name, r))
}

// localOpening is in the context of a call from this process. serve fills it if this node is the primary.
type localOpening struct {
	opening
	request *http.Request
	file    *primaryFile
	err     error
}

type localOpeningKey struct{}

// serve opens a file and begins its first transaction. It implements group.Kind.Serve.
func (s *Service) serve(ctx context.Context, g *replica.Group, c *group.Call) (*http.Response, error) {
	r := c.Request
	local, _ := r.Context().Value(localOpeningKey{}).(*localOpening)
	var o opening
	if local != nil && local.request == r {
		o = local.opening
	} else {
		local = nil
		if json.Unmarshal([]byte(r.URL.Query().Get(openingParameter)), &o) != nil {
			return nil, group.Errorf(http.StatusBadRequest, "invalid parameter %s", openingParameter)
		}
	}

	f, err := s.open(g, c, o)
	if err != nil {
		return nil, err
	}
	err = f.begin(ctx, o.Begin)
	if needsOtherPrimary(err) {
		return nil, err
	}

	c.Confirmed(f.confirmed)
	if o.Begin.Write {
		c.WillCommit()
	}

	if local != nil {
		local.file, local.err = f, err
		return group.Respond(r, http.StatusNoContent, http.Header{}, nil), nil
	}
	return serveStream(r, f, o.Begin, err), nil
}

func (s *Service) open(g *replica.Group, c *group.Call, o opening) (*primaryFile, error) {
	switch {
	case o.Tenant != nil && o.Tenant.Address != nil:
		return s.openTenant(g, o)
	case o.Tenant != nil || c.Cell != 0:
		return nil, group.Errorf(http.StatusBadRequest, "the stream names no tenant")
	}
	file := s.set.Open(g, c.Name, o.Options)
	return &primaryFile{file: file, beginFile: file.Begin}, nil
}

// needsOtherPrimary reports whether a transaction that could not begin should be routed again.
func needsOtherPrimary(err error) bool {
	storeUnusable := errors.Is(err, store.ErrClosed) || errors.Is(err, store.ErrDamaged)
	return errors.Is(err, replica.ErrNotLeader) || storeUnusable || errors.Is(err, context.DeadlineExceeded)
}
