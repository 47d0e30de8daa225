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
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/sqlapi"
	"github.com/perigee-edge/perigee/internal/storage/sqlrun"
	"github.com/perigee-edge/perigee/internal/sys/heap"
	"github.com/perigee-edge/perigee/internal/sys/scope"
)

// HostSuffix follows the name of a database in the host of a guest's request.
const HostSuffix = ".sql.internal"

const (
	maxGuestConnections = 256 // per request; only those with a transaction or temporary tables cost the primary anything
	// confirmationLifetime bounds how long a request's reads rely on one Barrier, in case the guest has learned of a newer
	// write in a way that Invalidate does not see.
	confirmationLifetime = 250 * time.Millisecond
)

// Transport serves the SQL requests of one revision's guests.
type Transport struct {
	service  *Service
	manifest *perigee.Manifest
	sockets  bool // the guests can open sockets, whose traffic Invalidate does not see

	// Trace is called before a call that needs the primary of a function, and its result afterwards. It is optional.
	Trace func(ctx context.Context, function string) (done func())
}

// Transport returns the Transport of a revision.
func (s *Service) Transport(m *perigee.Manifest) *Transport {
	sockets := slices.ContainsFunc(m.Outbound, func(entry string) bool { return strings.HasPrefix(entry, "tcp://") })
	return &Transport{service: s, manifest: m, sockets: sockets}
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
	answer := t.serve(r)
	return group.Respond(r, answer.status, http.Header{"Content-Type": {"application/json"}}, answer.body), nil
}

type listedDatabase struct {
	Name    string `json:"name"`
	File    string `json:"file,omitempty"`
	Binding string `json:"binding,omitempty"`
}

func (t *Transport) list() []listedDatabase {
	list := []listedDatabase{}
	for _, name := range slices.Sorted(maps.Keys(t.manifest.SQL)) {
		list = append(list, listedDatabase{name, t.manifest.SQL[name].File, t.manifest.SQL[name].Binding})
	}
	return list
}

func (t *Transport) serve(r *http.Request) *reply {
	s, ctx, began := t.service, r.Context(), time.Now()
	if r.Method != http.MethodPost || r.URL.Path != "/run" || r.Body == nil {
		return failure(sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "send statements with POST /run"))
	}
	owner, e := resolve(s.cfg.View(), t.manifest, strings.TrimSuffix(strings.ToLower(r.URL.Host), HostSuffix), s.cfg.Self)
	if e != nil {
		return failure(e)
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, maxRequestBytes+1))
	if len(body) > maxRequestBytes {
		return failure(sqlapi.Errorf(sqlapi.CodeTooBig, sqlapi.Limit, "the statements and their parameters are larger than %d MiB", maxRequestBytes>>20))
	}
	var request sqlapi.Request
	if err == nil {
		err = decodeRequest(body, &request)
	}
	if err != nil {
		return failure(sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "invalid request: %v", err))
	}
	conn := t.connection(ctx, owner, request.Connection)
	if conn == nil {
		return failure(sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.Invalid, "the request has ended, or has used more than %d connections", maxGuestConnections))
	}
	traits := request.Traits()
	// A read that may be local never counts, or the route would move to the primary before this node gets a replica.
	if t.Trace != nil && (!request.Replica || traits.Writes || owner.Function != t.manifest.Name) {
		defer t.Trace(ctx, owner.Function)()
	}
	answer := conn.run(ctx, &request, traits, body)
	if s.cfg.Observe != nil {
		outcome := "ok"
		if answer.Failed {
			outcome = cmp.Or(answer.Reason, "error")
		}
		s.cfg.Observe(traits.Writes || traits.Commits, outcome, time.Since(began))
	}
	return answer
}

func decodeRequest(body []byte, request *sqlapi.Request) error {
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

// guestRequest has the connections of one run of a guest.
type guestRequest struct {
	scope   *scope.Scope
	sockets bool

	mu          sync.Mutex // guards the fields below
	connections map[connectionKey]*Conn
	closed      bool
	// confirmed is the leadership of function's group that a call begun at confirmedAt has confirmed.
	confirmed     leadership
	function      string
	confirmedAt   time.Time
	invalidations int
}

type connectionKey struct {
	sqlrun.Key
	name string
}

type guestRequestKey struct{}

// connection returns a connection of the guest that runs with ctx, or nil if it may have no more.
func (t *Transport) connection(ctx context.Context, owner target, name string) *Conn {
	sc := scope.From(ctx)
	if sc == nil {
		return nil
	}
	g, _ := sc.Resource(guestRequestKey{}, func() scope.Resource {
		return &guestRequest{scope: sc, sockets: t.sockets, connections: map[connectionKey]*Conn{}}
	}).(*guestRequest)
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	key := connectionKey{owner.Key, name}
	if g.connections[key] == nil && !g.closed && len(g.connections) < maxGuestConnections {
		admin := ctx.Value(commandKey{}) != nil && perigee.DepthFrom(ctx) == 0 && owner.Function == t.manifest.Name
		g.connections[key] = &Conn{service: t.service, key: owner.Key, maxSize: owner.maxSize, guest: g, admin: admin}
	}
	return g.connections[key]
}

// Close implements scope.Resource. The runtime has ended the guest's calls by then.
func (g *guestRequest) Close() {
	g.mu.Lock()
	connections := g.connections
	g.connections, g.closed = nil, true
	g.mu.Unlock()
	for _, c := range connections {
		c.Close()
	}
}

// Invalidate says that the guest that runs with ctx may have learned of a write by another request. Its next read then
// confirms the primary's leadership again.
func Invalidate(ctx context.Context) {
	if sc := scope.From(ctx); sc != nil {
		if g, ok := sc.Resource(guestRequestKey{}, nil).(*guestRequest); ok {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.confirmed, g.invalidations = leadership{}, g.invalidations+1
		}
	}
}

// prepare completes the head of a call. done charges the guest for the call; its argument is nil if there was no answer.
func (g *guestRequest) prepare(ctx context.Context, key sqlrun.Key, head *callHead) (done func(*replyHead)) {
	if g == nil {
		return func(*replyHead) {}
	}
	began := time.Now()
	head.Fuel = g.scope.FuelLeft()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.function == key.Function && !g.sockets && began.Sub(g.confirmedAt) < confirmationLifetime {
		head.Confirmed = g.confirmed
	}
	invalidations := g.invalidations
	return func(r *replyHead) {
		if r == nil {
			// A runaway statement on another node would otherwise be free.
			if took := min(time.Since(began), guestTimeout); ctx.Err() != nil {
				g.scope.Charge(int64(took.Seconds()*sqlrun.FuelPerSecond), took)
			}
			return
		}
		g.scope.Charge(r.Fuel, r.Computed)
		g.mu.Lock()
		defer g.mu.Unlock()
		switch {
		case r.Confirmed != leadership{} && g.invalidations == invalidations:
			g.confirmed, g.function, g.confirmedAt = r.Confirmed, key.Function, began
		case r.Replica || g.function != key.Function:
			g.confirmed = leadership{}
		}
	}
}
