package node

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/ops/triggerset"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/cron"
)

// serveInvoke sends a request through this node's gateway as if a client had requested the function's first route.
func (n *Node) serveInvoke(w http.ResponseWriter, r *http.Request) {
	escaped, path, found := strings.Cut(strings.TrimPrefix(r.URL.EscapedPath(), admin.InvokePath), "/")
	name, err := url.PathUnescape(escaped)
	if err != nil || !found {
		writeJSONError(w, http.StatusBadRequest, fmt.Errorf("invoke: invalid request path: expected %s<function>/<path>", admin.InvokePath))
		return
	}
	if kind := r.Header.Get(edgeproxy.HeaderTrigger); kind != "" {
		if err := n.functionAccessCheck(r)(name); err != nil {
			writeJSONError(w, httpStatusForError(err), err)
			return
		}
		if err := n.checkResidency(name); err != nil {
			writeJSONError(w, http.StatusForbidden, err)
			return
		}
		if kind == perigee.TriggerCron {
			r = cron.Trigger(r, name, "now", time.Now())
		} else if r, err = n.sampleTriggerRequest(r, name, "/"+path); err != nil {
			writeJSONError(w, http.StatusNotFound, err)
			return
		}
	}
	n.serveTarget(w, r, edgeproxy.Target{Function: name, Authorized: n.functionAccessCheck(r)(name) == nil}, "/"+path)
}

// serveWithFunction runs a request in the named function through this node's gateway. The request's URL becomes the
// function's first route followed by path, which is escaped and starts with a slash.
func (n *Node) serveWithFunction(w http.ResponseWriter, r *http.Request, name, path string) {
	n.serveTarget(w, r, edgeproxy.Target{Function: name}, path)
}

// serveTrigger is serveWithFunction for schedules and queues. It runs only a revision that declares the trigger.
func (n *Node) serveTrigger(w http.ResponseWriter, r *http.Request, name, path string) {
	d := triggerset.DeliveryFrom(r.Context())
	r.URL.RawQuery = d.Query
	d.Overloaded = n.serveTarget(w, r, edgeproxy.Target{Function: name, Caller: d.CallerRegion, Accepts: d.Trigger.HandledBy}, path)
}

func (n *Node) serveTarget(w http.ResponseWriter, r *http.Request, target edgeproxy.Target, path string) (overloaded bool) {
	v, name := n.View(), target.Function
	fn := v.Desired.Functions[name]
	if fn == nil {
		writeJSONError(w, http.StatusNotFound, fmt.Errorf("unknown function %q: `perigee ls` lists the deployed functions", name))
		return false
	}
	serving := *n.rollouts.Of(v, fn).Function(fn)
	if target.Accepts != nil && !target.Accepts(&serving.Live.Manifest) { // the rollout is stalled
		serving.Live = n.functionTriggers(v, fn).ServingRevision
	}
	routes := serving.Routes(v.Desired.Domain)
	if len(routes) == 0 && (perigee.TriggerFrom(r.Context()) != "" || serving.Live.Manifest.Private) { // these requests need no public URL
		routes = serving.Live.Manifest.FullRoutes(v.Desired.Domain)
	}
	if len(routes) == 0 {
		writeJSONError(w, http.StatusConflict, fmt.Errorf("all routes of %s belong to other functions: `perigee show %s` names them", name, name))
		return false
	}
	out := r.Clone(r.Context())
	out.TLS, out.Host = nil, routes[0].Host
	out.URL.Host, out.URL.Scheme = "", ""
	prefix := (&url.URL{Path: strings.TrimSuffix(routes[0].Path, "/")}).EscapedPath()
	if err := admin.SetPath(out.URL, prefix+path); err != nil {
		writeJSONError(w, http.StatusBadRequest, fmt.Errorf("invoke: %w", err))
		return false
	}
	out.RequestURI = out.URL.RequestURI()
	return n.proxy.ServeFunction(w, out, target)
}

// functionTriggers returns the triggers that are in effect for a function.
func (n *Node) functionTriggers(v *perigee.View, fn *perigee.Function) triggerset.FunctionTriggers {
	return triggerset.ForFunction(v, fn, n.rollouts.Of)
}
