// Package adminapi serves the admin API, and the requests that its handlers send to other nodes. Package node/admin has
// the API's types and its client.
//
// Each subject, such as SQL or Backups, is a type whose exported fields are the components that it uses. All of them are
// required. The table in routes.go gives every route its permission and its handler. No goroutine outlives its request.
package adminapi

import (
	"errors"
	"log/slog"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/node/peercall"
)

// API has the handlers of every subject.
type API struct {
	*Member

	Backups     *Backups
	Blobs       *Blobs
	Certs       *Certs
	Cluster     *Cluster
	Commands    *Commands
	Debug       *Debug
	Deploys     *Deploys
	Domains     *Domains
	Functions   *Functions
	History     *History
	Invocations *Invocations
	Objects     *Objects
	Offsite     *ContinuousBackup
	Queues      *Queues
	Removals    *Removals
	Restores    *Restores
	Routing     *Routing
	Schedules   *Schedules
	SQL         *SQL
	Startups    *Startups
	State       *State
	Traffic     *traffic.Service
	Usage       *Usage
}

// Member is what all handlers know about the node that serves them.
type Member struct {
	Claims  func() perigee.NodeClaims
	Gossip  *gossip.Gossip
	Control func(perigee.NodeID) http.RoundTripper
	Access  *access.Checker
	Log     *slog.Logger

	// TrackWrite marks requests that must finish before an upgrade hands over the data directory.
	TrackWrite func(http.Handler) http.Handler
}

// ID returns the node's name.
func (m *Member) ID() perigee.NodeID { return m.Claims().ID }

// View returns the node's current view of the cluster.
func (m *Member) View() *perigee.View { return m.Gossip.View() }

func (m *Member) caller() peercall.Caller {
	return peercall.Caller{Self: m.Claims(), Control: m.Control}
}

// Handler serves the admin API. It trusts the admin socket, whose file permissions control access. Callers on the
// mesh are authenticated by MeshHandler first.
func (api *API) Handler() http.Handler {
	mux := http.NewServeMux()
	var invoke http.Handler
	for _, route := range api.routes() {
		if route.permission == nil {
			panic("adminapi: route " + route.pattern + " has no permission")
		}
		mux.Handle(route.pattern, route)
		if route.pattern == admin.InvokePath {
			invoke = route
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Bypass the mux, which would normalize the function's path.
		if strings.HasPrefix(r.URL.EscapedPath(), admin.InvokePath) {
			invoke.ServeHTTP(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// MeshHandler wraps Handler with authentication for callers on the mesh port.
func (api *API) MeshHandler() http.Handler {
	inner := api.Handler()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pub, ok := peerlink.AdminKeyFrom(r.Context())
		if !ok {
			WriteError(w, http.StatusUnauthorized, errors.New("authentication required: run `perigee login TOKEN` first"))
			return
		}
		id := record.KeyIDOf(pub)
		if !api.Access.AwaitKey(r.Context(), id) {
			WriteError(w, http.StatusForbidden, access.UnknownKeyError(id))
			return
		}
		inner.ServeHTTP(w, r)
	})
}
