package sqldb

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/internal/sys/heap"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/hrana"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// HostSuffix follows the name of a database in the host of a guest's request.
const HostSuffix = ".sql.internal"

// Transport serves the SQL requests of one revision's guests.
type Transport struct {
	service  *Service
	manifest *perigee.Manifest
	streams  *hrana.Server
	tenants  map[string]*Tenants // by the name in the manifest

	// Trace is called before a call that needs the primary of a function, and its result afterwards. It is optional.
	Trace func(ctx context.Context, function string) (done func())
	// Locked is called after a call that has left a transaction with the write lock of a function's database. It is optional.
	Locked func(ctx context.Context, function string)
}

// Transport returns the Transport of a revision.
func (s *Service) Transport(rev *perigee.Revision) *Transport {
	t := &Transport{service: s, manifest: &rev.Manifest, tenants: map[string]*Tenants{}}
	for name, d := range rev.Manifest.SQL {
		if d.Many {
			t.tenants[name] = s.Tenants(rev, name)
		}
	}
	t.streams = &hrana.Server{Open: t.openStream, MaxStreams: maxGuestConnections}
	return t
}

type commandKey struct{}

// WithCommand gives the guest that runs with the context the limits of an operator.
func WithCommand(ctx context.Context) context.Context {
	return context.WithValue(ctx, commandKey{}, true)
}

// RoundTrip implements http.RoundTripper. An invalid request gets an error response, not an error.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	heap.GrowStack() // each call has a new goroutine, and SQLite's frames are large
	if r.Body != nil {
		defer r.Body.Close()
	}
	if r.URL.Path == "/databases" && cmp.Or(r.Method, http.MethodGet) == http.MethodGet {
		return group.RespondJSON(r, t.list())
	}
	if isHrana(r) {
		return t.serveHrana(r), nil
	}

	serve := t.serve
	if r.URL.Path == catalogPath || strings.HasPrefix(r.URL.Path, catalogPath+"/") {
		serve = t.serveCatalog
	}
	answer := serve(r)
	return group.Respond(r, answer.status, http.Header{"Content-Type": {"application/json"}}, answer.body), nil
}

type listedDatabase struct {
	Name    string `json:"name"`
	File    string `json:"file,omitempty"`
	Binding string `json:"binding,omitempty"`
	Many    bool   `json:"many,omitempty"`
}

func (t *Transport) list() []listedDatabase {
	list := []listedDatabase{}
	for _, name := range slices.Sorted(maps.Keys(t.manifest.SQL)) {
		d := t.manifest.SQL[name]
		list = append(list, listedDatabase{name, d.File, d.Binding, d.Many})
	}
	return list
}

// serve answers a guest's POST /run, which runs statements on one of its connections or closes that connection.
func (t *Transport) serve(r *http.Request) *reply {
	ctx, began := r.Context(), time.Now()
	if r.Method != http.MethodPost || r.URL.Path != "/run" || r.Body == nil {
		return failure(sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "send statements with POST /run"))
	}

	name := databaseName(r)
	owner, e := t.resolve(name)
	if e != nil {
		return failure(e)
	}

	// The calls that hold the buffer memory may be waiting for this guest's lock.
	if hasWriteLock(ctx) {
		buffers.From(ctx).MarkUrgent()
	}
	body, err := buffers.ReadAll(ctx, io.LimitReader(r.Body, maxRequestBytes+1), requestCopies)
	if errors.Is(err, buffers.ErrExhausted) {
		return failure(sqlapi.Errorf(sqlapi.CodeBusy, sqlapi.Unavailable, "%v", err))
	}
	if len(body) > maxRequestBytes {
		return failure(errRequestTooLarge())
	}

	var request guestRequest
	if err == nil {
		err = decodeRequest(body, &request)
	}
	if err != nil {
		return failure(sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "invalid request: %v", err))
	}

	conn := t.connection(ctx, owner, request.Connection)
	if conn == nil {
		return failure(sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.Invalid, "the request has ended, or is using %d connections at once", maxGuestConnections))
	}
	defer conn.leave()

	if request.Close {
		if len(request.Statements) > 0 {
			return failure(sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "a request with close cannot have statements"))
		}
		return conn.reset()
	}

	traits := request.Traits()
	if owner.tenants == nil {
		request.Request.Replica = t.mayReadLocally(ctx, name, &request, traits)
	}
	if r.URL.RawQuery != "" {
		request.Jurisdiction = r.URL.Query().Get("jurisdiction")
	}
	return t.runObserved(ctx, conn.Conn, &request.Request, traits, body, began)
}

// databaseName returns NAME or TENANT.NAME. It keeps the case of a tenant, so that two names never share a database.
func databaseName(r *http.Request) string {
	host := r.URL.Host
	nameAt := strings.LastIndexByte(host[:max(0, len(host)-len(HostSuffix))], '.') + 1
	return host[:nameAt] + strings.TrimSuffix(strings.ToLower(host[nameAt:]), HostSuffix)
}

func errRequestTooLarge() *sqlapi.Error {
	return sqlapi.Errorf(sqlapi.CodeTooBig, sqlapi.Limit, "the statements and their parameters are larger than %d MiB", maxRequestBytes>>20)
}

// runObserved runs a call, and reports it to the trace and the metrics.
func (t *Transport) runObserved(ctx context.Context, conn *Conn, request *sqlapi.Request, traits sqlapi.Traits, body []byte, began time.Time) *reply {
	s, owner := t.service, conn.key
	if request.Jurisdiction != "" && conn.tenant == nil {
		return failure(sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "only the database of a tenant has a jurisdiction: confine this one with the function's residency"))
	}

	// A read that may be local never counts, or the route would move to the primary before this node gets a replica.
	needsPrimary := !request.Replica || traits.Writes || owner.Function != t.manifest.Name
	if t.Trace != nil && needsPrimary && conn.tenant == nil { // sendToTenant counts its own calls
		defer t.Trace(ctx, owner.Function)()
	}

	answer := conn.run(ctx, request, traits, body)
	if answer.Transaction && !answer.Failed && conn.guest.scope.OneCall {
		return failure(sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "the transaction is rolled back, because a container must end it in the same request: add COMMIT, or use a libSQL client"))
	}

	holdsWriteLock := answer.Transaction && !answer.Snapshot
	conn.guest.noteWriteLock(conn, holdsWriteLock)
	if t.Locked != nil && holdsWriteLock && conn.tenant == nil {
		t.Locked(ctx, owner.Function)
	}

	if traits.Writes || traits.Commits {
		conn.recordWrite(ctx, answer)
	}
	if s.cfg.Observe != nil {
		outcome := "ok"
		if answer.Failed {
			outcome = cmp.Or(answer.Reason, "error")
		}
		s.cfg.Observe(traits.Writes || traits.Commits, outcome, time.Since(began))
	}
	return answer
}

// recordWrite notes the outcome of a write for `perigee status`. A transaction succeeds only with its commit. The ordinary
// errors of SQLite, such as a violated constraint, are the app's business.
func (c *Conn) recordWrite(ctx context.Context, answer *reply) {
	outcomes := c.service.cfg.Groups.WriteOutcomes()
	store := group.StoreName{Function: c.key.Function, Kind: "database", Name: c.key.Database}

	switch answer.Reason {
	case sqlapi.Limit, sqlapi.Unavailable, sqlapi.UnknownOutcome, sqlapi.TransactionLost:
		var resp sqlapi.Response
		if json.Unmarshal(answer.body, &resp) == nil && resp.Error != nil {
			outcomes.Record(ctx, store, resp.Error)
		}
	default:
		if !answer.Failed && !answer.Transaction {
			outcomes.Record(ctx, store, nil)
		}
	}
}

func decodeRequest(body []byte, request *guestRequest) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	if err := d.Decode(request); err != nil {
		return err
	}
	if len(bytes.TrimSpace(body[d.InputOffset():])) > 0 {
		return errors.New("unexpected data after the JSON object")
	}
	return nil
}
