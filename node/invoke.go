package node

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/adminapi"
	"github.com/perigee-edge/perigee/node/trigger"
)

// serveTrigger is serveTarget for schedules and queues. It runs only a revision that declares the trigger.
func (n *Node) serveTrigger(w http.ResponseWriter, r *http.Request, name, path string) {
	d := trigger.DeliveryFrom(r.Context())
	r.URL.RawQuery = d.Query
	d.Overloaded = n.serveTarget(w, r, edgeproxy.Target{
		Function: name,
		Caller:   d.CallerRegion,
		Accepts:  d.Trigger.HandledBy,
	}, path)
}

// serveTarget runs a request in the target's function through this node's gateway. The request's URL becomes the
// function's first route followed by path, which is escaped and starts with a slash.
func (n *Node) serveTarget(w http.ResponseWriter, r *http.Request, target edgeproxy.Target, path string) (overloaded bool) {
	v, name := n.View(), target.Function
	fn := v.Desired.Functions[name]
	if fn == nil {
		adminapi.WriteError(w, http.StatusNotFound, fmt.Errorf("unknown function %q: `perigee ls` lists the deployed functions", name))
		return false
	}
	serving := *n.rollouts.Of(v, fn).Function(fn)
	if target.Accepts != nil && !target.Accepts(&serving.Live.Manifest) { // the rollout is stalled
		serving.Live = trigger.ForFunction(v, fn, n.rollouts.Of).ServingRevision
	}
	routes := serving.Routes(v.Desired.Domain)
	if len(routes) == 0 && (perigee.TriggerFrom(r.Context()) != "" || serving.Live.Manifest.Private) { // these requests need no public URL
		routes = serving.Live.Manifest.FullRoutes(v.Desired.Domain)
	}
	if len(routes) == 0 {
		adminapi.WriteError(w, http.StatusConflict, fmt.Errorf("all routes of %s belong to other functions: `perigee show %s` names them", name, name))
		return false
	}
	out := r.Clone(r.Context())
	out.TLS, out.Host = nil, manifest.RoutedSampleHost(v.Desired, routes[0].Host)
	out.URL.Host, out.URL.Scheme = "", ""
	prefix := (&url.URL{Path: strings.TrimSuffix(routes[0].Path, "/")}).EscapedPath()
	if err := admin.SetPath(out.URL, prefix+path); err != nil {
		adminapi.WriteError(w, http.StatusBadRequest, fmt.Errorf("invoke: %w", err))
		return false
	}
	out.RequestURI = out.URL.RequestURI()
	return n.proxy.ServeFunction(w, out, target)
}
