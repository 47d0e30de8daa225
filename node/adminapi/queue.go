package adminapi

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/node/trigger/queue"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/storage/group"
)

// Queues lists queues and manages their messages.
type Queues struct {
	*Member

	Rollouts *worker.Rollouts
	Queue    *queue.Runner
}

func (api *Queues) handlePeers(mux *http.ServeMux) {
	mux.Handle("/queue/{function}/{line}", peercall.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		if peer, _ := peercall.PeerOf(r); api.checkQueuePeekAllowed(w, r, peer) {
			api.Queue.Manage(w, r)
		}
	}))
	queuesMethod.Handle(mux, api.localQueues)
}

var queuesMethod = peercall.Method[string, []admin.QueueStatus]{Route: "GET /queue/{function}", Param: "function"}

func (api *Queues) localQueues(ctx context.Context, _ perigee.NodeClaims, function string) ([]admin.QueueStatus, error) {
	if fn := api.View().Desired.Functions[function]; fn != nil {
		return api.Queue.List(ctx, fn), nil
	}
	return []admin.QueueStatus{}, nil
}

// serveQueues lists the queues that the caller may see.
func (api *Queues) serveQueues(r *http.Request) (any, error) {
	function, may := r.URL.Query().Get("function"), api.Access.ForRequest(r)
	out := []admin.QueueStatus{}
	for _, fn := range api.View().Desired.ByName() {
		if (function == "" || function == fn.Name) && may(fn.Name) == nil {
			out = append(out, api.listQueues(r.Context(), fn)...)
		}
	}
	return out, nil
}

// listQueues asks the primary of a function's state for its queues, because this node may not be allowed to read the
// messages.
func (api *Queues) listQueues(ctx context.Context, fn *perigee.Function) []admin.QueueStatus {
	if !slices.ContainsFunc(trigger.ForFunction(api.View(), fn, api.Rollouts.Of).Declared(), func(t trigger.Trigger) bool { return t.QueueName != "" }) && !api.isStatePrimaryAlive(fn.Name) {
		return nil
	}
	if h, err := group.KeyNamed(fn.Name).Primary(api.View()); err == nil && h.Node != api.ID() {
		ctx, cancel := context.WithTimeout(ctx, statePrimaryQueryTimeout)
		defer cancel()
		if list, err := queuesMethod.Send(ctx, api.Control(h.Node), fn.Name); err == nil {
			return list
		}
	}
	return api.Queue.List(ctx, fn) // reports the error in Status.Trouble
}

// isStatePrimaryAlive reports whether the function has state on a reachable node, where the messages of removed
// triggers may still wait.
func (api *Queues) isStatePrimaryAlive(function string) bool {
	v := api.View()
	h, err := group.KeyNamed(function).Primary(v)
	return err == nil && v.Observed.Nodes[h.Node] != nil && v.Observed.Nodes[h.Node].State == perigee.NodeAlive
}

// checkQueuePeekAllowed responds with 403 and returns false if the request would pass message bodies through a node
// that the function's placement rules exclude.
func (api *Queues) checkQueuePeekAllowed(w http.ResponseWriter, r *http.Request, through perigee.NodeClaims) bool {
	if err := group.KeyNamed(r.PathValue("function")).Allows(api.View(), through); err != nil && r.Method == http.MethodGet {
		WriteError(w, http.StatusForbidden, err)
		return false
	}
	return true
}

// serveQueue forwards a peek, retry or purge request to the primary of the function's state.
func (api *Queues) serveQueue(w http.ResponseWriter, r *http.Request) {
	function := r.PathValue("function")
	if !api.checkQueuePeekAllowed(w, r, api.Claims()) {
		return
	}
	if do := r.URL.Query().Get("do"); do != "retry" && do != "purge" { // the request may carry a message
		if err := api.Access.CheckResidency(function); err != nil {
			WriteError(w, http.StatusForbidden, err)
			return
		}
	}
	h, err := group.KeyNamed(function).Primary(api.View())
	if err != nil {
		WriteError(w, http.StatusServiceUnavailable, err)
		return
	}
	// A send from this node waits for a failover, which a request that is proxied to the primary would not.
	sends := r.Method == http.MethodPost && !r.URL.Query().Has("do") && group.KeyNamed(function).Allows(api.View(), api.Claims()) == nil
	if h.Node == api.ID() || sends {
		api.Queue.Manage(w, r)
		return
	}
	proxy := httputil.ReverseProxy{
		Transport: api.Control(h.Node),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL = &url.URL{
				Scheme:   "http",
				Host:     "perigee",
				Path:     "/queue/" + function + "/" + r.PathValue("line"),
				RawQuery: r.URL.RawQuery,
			}
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			WriteError(w, http.StatusServiceUnavailable, fmt.Errorf("the messages of %s are on %s, which can't be reached: %w", function, h.Node, err))
		},
	}
	proxy.ServeHTTP(w, r)
}
