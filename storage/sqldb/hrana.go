package sqldb

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/hrana"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// isHrana reports whether a request comes from a libSQL client, whose paths mostly start with the protocol's version.
func isHrana(r *http.Request) bool {
	return strings.HasPrefix(r.URL.Path, "/v") || r.URL.Path == "/health"
}

// jurisdictionKey holds the parameter jurisdiction of a request, which applies to its statements as for POST /run.
type jurisdictionKey struct{}

func (t *Transport) serveHrana(r *http.Request) *http.Response {
	if r.URL.RawQuery != "" {
		r = r.WithContext(context.WithValue(r.Context(), jurisdictionKey{}, r.URL.Query().Get("jurisdiction")))
	}
	status, body := t.streams.Serve(r, databaseName(r))
	return group.Respond(r, status, http.Header{"Content-Type": {"application/json"}}, body)
}

// streamConn is the connection of a Hrana stream, which belongs to no run of a guest. Its own Scope is not Gated, so the
// primary confirms everything before it answers.
type streamConn struct {
	transport *Transport
	name      string // the database's name in the manifest
	scope     scope.Scope
	conn      *Conn // nil until the first statement
}

func (t *Transport) openStream(name string) hrana.Conn {
	return &streamConn{transport: t, name: name}
}

// Run implements hrana.Conn.
func (c *streamConn) Run(ctx context.Context, request *sqlapi.Request) *sqlapi.Response {
	t, began := c.transport, time.Now()
	owner, e := t.resolve(c.name) // the owner may withdraw its consent
	if e != nil || (c.conn != nil && c.conn.key != owner.Key) {
		c.Close()
	}
	if e != nil {
		return &sqlapi.Response{Error: e}
	}
	if e := request.CheckKeepsMigrations(t.migrationsTable(owner)); e != nil {
		return &sqlapi.Response{Error: e, Transaction: request.Transaction}
	}
	if c.conn == nil {
		c.conn = t.newConn(ctx, owner, &guestRun{scope: &c.scope})
	}
	if caller := scope.From(ctx); caller != nil {
		before := c.scope.Computed()
		c.scope.Settle(caller.FuelLeft(), 0)
		defer func() { caller.Charge(c.scope.Settle(0, 0), c.scope.Computed()-before) }()
		// The statements could store unconfirmed data that the guest has read on another connection.
		if err := caller.AwaitOutput(ctx); err != nil {
			c.Close()
			return &sqlapi.Response{Error: sqlapi.Errorf(sqlapi.CodeAbort, sqlapi.TransactionLost, "%v", err)}
		}
	}
	request.Jurisdiction, _ = ctx.Value(jurisdictionKey{}).(string)
	body, err := json.Marshal(request)
	if len(body) > maxRequestBytes {
		return &sqlapi.Response{Error: errRequestTooLarge()}
	}
	resp := &sqlapi.Response{}
	if err == nil {
		err = json.Unmarshal(t.runObserved(ctx, c.conn, request, request.Traits(), body, began).body, resp)
	}
	if err != nil {
		return &sqlapi.Response{Error: errUnknownOutcome(err)}
	}
	return resp
}

// Close implements hrana.Conn.
func (c *streamConn) Close() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// migrationsTable returns the table that a database's owner declares, or "" for the default.
func (t *Transport) migrationsTable(owner target) string {
	m := t.manifest
	if fn := t.service.cfg.View().Desired.Functions[owner.Function]; fn != nil && owner.Function != m.Name {
		m = &fn.Live.Manifest
	}
	declared, _ := manifest.FindStored(m.SQL, owner.Database)
	return declared.MigrationsTable
}
