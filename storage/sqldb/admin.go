package sqldb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// An Admin performs an operator's commands on whole SQL databases: export, import, restore and deletion.
//
// These can take longer than a routed call may, and move much data. So a short call first finds the primary, and the
// command then goes to that node once, over the bulk link. The package owns no goroutine beyond the export that is being read.

// AdminConfig holds the dependencies of an Admin.
type AdminConfig struct {
	Groups *group.Service
	Pages  *pagedb.Set
	Self   perigee.NodeID
	View   func() *perigee.View
	Bulk   func(perigee.NodeID) http.RoundTripper

	Catalog *tenant.Service
	Objects *objectdb.Service
}

// Admin runs commands from any node that may handle a function's state. Its methods are safe for concurrent use.
type Admin struct {
	cfg  AdminConfig
	kind *group.Kind
}

// AdminCommand is an operation on a database.
type AdminCommand struct {
	Function, Database string    // the stored name, or STORED/TENANT
	Operation          string    // one of the constants below
	At                 string    // a bookmark or a time in RFC 3339 format; "" = now
	File               io.Reader // for Import
	Declared           bool      // a revision that serves declares the database
	NoUndo             bool      // for Import and Restore; see pagedb.UndoNever

	tenant *tenant.Address // nil for an ordinary database
}

// cell returns the group that has the database.
func (c AdminCommand) cell() group.Key {
	if c.tenant == nil {
		return group.Main(c.Function)
	}
	return group.Key{Function: c.Function, Cell: c.tenant.Cell}
}

// The operations. The result of Export is a SQLite file, and the others return JSON.
const (
	Bookmark      = "bookmark"
	History       = "history"
	KeepUndoPoint = "keep-undo-point"
	Export        = "export"
	Import        = "import"
	Restore       = "restore"
	EraseHistory  = "erase-history"
	Delete        = "delete"
	DeleteTenants = "delete-tenants" // like Delete, but leaves the catalog to the caller
)

// NewAdmin registers an Admin with the groups.
func NewAdmin(c AdminConfig) *Admin {
	s := &Admin{cfg: c}
	s.kind = &group.Kind{
		PeerPath:    "/sqladmin",
		ProcessPath: "/sqladmin",
		InCells:     true,
		Decode: func(function, name string, r *http.Request) (*group.Call, error) {
			return s.findPrimary(group.Main(function), name, r), nil
		},
		Serve: func(ctx context.Context, g *replica.Group, call *group.Call) (*http.Response, error) {
			return group.Respond(call.Request, http.StatusOK, http.Header{}, []byte(c.Self)), g.Barrier(ctx)
		},
		Routes: map[string]group.PeerHandler{"POST /sqladmin/{function}/{name}/{operation}": c.Groups.FromAllowedNode(s.servePeer)},
	}
	c.Groups.Register(s.kind)
	return s
}

// findPrimary returns a call whose response is the ID of the primary.
func (s *Admin) findPrimary(key group.Key, name string, r *http.Request) *group.Call {
	return &group.Call{Kind: s.kind, Function: key.Function, Cell: key.Cell, Name: name, Request: r, Repeatable: true, ReadOnly: true}
}

// Do runs a command on the primary and returns its result, which the caller must close.
func (s *Admin) Do(ctx context.Context, c AdminCommand) (io.ReadCloser, error) {
	stored, name, isTenant := strings.Cut(c.Database, "/")
	if stored != url.PathEscape(stored) || strings.Contains(stored, ".") {
		return nil, errNoDatabase(c)
	}

	query := url.Values{"at": {c.At}, "declared": {strconv.FormatBool(c.Declared)}, "no-undo": {strconv.FormatBool(c.NoUndo)}}
	if isTenant {
		var err error
		if c.tenant, err = s.findTenant(ctx, c, tenant.Target{Set: tenant.Set{Function: c.Function, Database: stored}, Name: name}); err != nil {
			return nil, err
		}
		query.Set("tenant", name)
		query.Set("id", c.tenant.ID)
	}

	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee/", nil)
	if err != nil {
		return nil, err
	}
	answer, err := group.SuccessfulBody(s.cfg.Groups.Route(s.findPrimary(c.cell(), stored, r)))
	if err != nil {
		return nil, err
	}
	defer answer.Close()
	id, err := io.ReadAll(io.LimitReader(answer, 1<<10))
	if err != nil {
		return nil, err
	}
	primary := perigee.NodeID(id)
	if primary == s.cfg.Self {
		return s.run(ctx, c)
	}
	target := fmt.Sprintf("http://perigee/sqladmin/%s/%s/%s?%s", c.cell(), stored, c.Operation, query.Encode())
	if r, err = http.NewRequestWithContext(ctx, http.MethodPost, target, c.File); err != nil {
		return nil, err
	}
	resp, err := s.cfg.Bulk(primary).RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("the primary %s did not answer, so check the outcome with `perigee sql ls %s`: %w", primary, c.Function, err)
	}
	return group.SuccessfulBody(resp, nil)
}

// findTenant returns the address for a command. As for objects, this node must be within the database's jurisdiction.
func (s *Admin) findTenant(ctx context.Context, c AdminCommand, t tenant.Target) (*tenant.Address, error) {
	p, err := s.cfg.Catalog.Find(ctx, t)
	if err != nil {
		return nil, CatalogError(err)
	}
	return p.Address(), s.cfg.Objects.CheckJurisdiction(p.Ref.Jurisdiction())
}

// CatalogError converts an error of package tenant, which may be nil, into a group.StatusError.
func CatalogError(err error) error {
	if _, hasStatus := errors.AsType[*group.StatusError](err); hasStatus || err == nil {
		return err
	}
	e := tenant.AsError(err)
	return group.Errorf(failure(e).status, "%v", e)
}

func (s *Admin) servePeer(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	key := group.KeyIn(r)
	c := AdminCommand{
		Function:  key.Function,
		Database:  r.PathValue("name"),
		Operation: r.PathValue("operation"),
		At:        r.URL.Query().Get("at"),
		File:      r.Body,
		Declared:  r.URL.Query().Get("declared") == "true",
		NoUndo:    r.URL.Query().Get("no-undo") == "true",
	}
	if name := r.URL.Query().Get("tenant"); name != "" {
		c.tenant = &tenant.Address{Cell: key.Cell, Namespace: perigee.TenantNamespace(c.Database), ID: r.URL.Query().Get("id")}
		c.Database += "/" + name
	}

	body, err := s.run(r.Context(), c)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: body}, nil
}
