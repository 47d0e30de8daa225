package sqldb

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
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
}

// Admin runs commands from any node that may handle a function's state. Its methods are safe for concurrent use.
type Admin struct {
	cfg  AdminConfig
	kind *group.Kind
}

// AdminCommand is an operation on a database.
type AdminCommand struct {
	Function, Database string
	Operation          string    // one of the constants below
	At                 string    // a bookmark or a time in RFC 3339 format; "" = now
	File               io.Reader // for Import
	Declared           bool      // a revision that serves declares the database
	NoUndo             bool      // for Import and Restore; see pagedb.UndoNever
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
)

// NewAdmin registers an Admin with the groups.
func NewAdmin(c AdminConfig) *Admin {
	s := &Admin{cfg: c}
	s.kind = &group.Kind{
		PeerPath:    "/sqladmin",
		ProcessPath: "/sqladmin",
		Decode: func(function, name string, r *http.Request) (*group.Call, error) {
			return s.findPrimary(function, name, r), nil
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
func (s *Admin) findPrimary(function, name string, r *http.Request) *group.Call {
	return &group.Call{Kind: s.kind, Function: function, Name: name, Request: r, Repeatable: true, ReadOnly: true}
}

// Do runs a command on the primary and returns its result, which the caller must close.
func (s *Admin) Do(ctx context.Context, c AdminCommand) (io.ReadCloser, error) {
	if c.Database != url.PathEscape(c.Database) || strings.Contains(c.Database, ".") {
		return nil, errNoDatabase(c)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee/", nil)
	if err != nil {
		return nil, err
	}
	answer, err := group.SuccessfulBody(s.cfg.Groups.Route(s.findPrimary(c.Function, c.Database, r)))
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
	target := fmt.Sprintf("http://perigee/sqladmin/%s/%s/%s?at=%s&declared=%t&no-undo=%t", c.Function, c.Database, c.Operation, url.QueryEscape(c.At), c.Declared, c.NoUndo)
	if r, err = http.NewRequestWithContext(ctx, http.MethodPost, target, c.File); err != nil {
		return nil, err
	}
	resp, err := s.cfg.Bulk(primary).RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("the primary %s did not answer, so check the outcome with `perigee sql ls %s`: %w", primary, c.Function, err)
	}
	return group.SuccessfulBody(resp, nil)
}

func (s *Admin) servePeer(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	body, err := s.run(r.Context(), AdminCommand{
		Function:  r.PathValue("function"),
		Database:  r.PathValue("name"),
		Operation: r.PathValue("operation"),
		At:        r.URL.Query().Get("at"),
		File:      r.Body,
		Declared:  r.URL.Query().Get("declared") == "true",
		NoUndo:    r.URL.Query().Get("no-undo") == "true",
	})
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: body}, nil
}
