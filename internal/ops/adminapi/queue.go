package node

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/queueaccess"
	"github.com/perigee-edge/perigee/internal/ops/triggerset"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/queue"
	"github.com/perigee-edge/perigee/state"
)

// initQueue creates the queue runner and its control routes.
func (n *Node) initQueue(mux *http.ServeMux) {
	n.queue = queue.New(queue.Config{
		Self: n.ID(), View: n.View, Watch: n.state.WatchLed, Led: n.state.Led, Resting: n.handedOver.Load, Control: n.meshLink.Control, State: n.state,
		Rollout: n.rollouts.Of, InScope: n.gossip.InScope, Serve: n.serveTrigger, Logger: n.log,
	})
	mux.Handle("/queue/{function}/{line}", control.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		if peer, _ := control.PeerOf(r); n.checkQueuePeekAllowed(w, r, peer) {
			n.queue.Manage(w, r)
		}
	}))
	mux.Handle("GET /queue/{function}", control.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		out := []queue.Status{}
		if fn := n.View().Desired.Functions[r.PathValue("function")]; fn != nil {
			out = n.queue.List(r.Context(), fn)
		}
		control.WriteJSON(w, http.StatusOK, out)
	}))
}

// queueExemptionProblems reports the senders that predate a queue's consent. They keep working, so this is only
// informational.
func (n *Node) queueExemptionProblems(v *perigee.View) (out []admin.Problem) {
	for _, e := range queueaccess.ListExempt(v.Desired, n.gossip.InScope) {
		out = append(out, functionProblem(admin.ProblemQueueExemption, admin.SeverityInfo, e.Function, "perigee queue ls",
			fmt.Sprintf("functions that could send to the queues of %s before these needed consent still can (%s): list the intended senders under allowed_senders in its manifest", e.Function, e)))
	}
	return out
}

// serveQueues lists the queues that the caller may see.
func (n *Node) serveQueues(r *http.Request) (any, error) {
	function, may := r.URL.Query().Get("function"), n.functionAccessCheck(r)
	out := []queue.Status{}
	for _, fn := range n.View().Desired.ByName() {
		if (function == "" || function == fn.Name) && may(fn.Name) == nil {
			out = append(out, n.listQueues(r.Context(), fn)...)
		}
	}
	return out, nil
}

// listQueues asks the primary of a function's state for its queues, because this node may not be allowed to read the
// messages.
func (n *Node) listQueues(ctx context.Context, fn *perigee.Function) (list []queue.Status) {
	if !slices.ContainsFunc(n.functionTriggers(n.View(), fn).Declared(), func(t triggerset.Trigger) bool { return t.QueueName != "" }) && !n.isStatePrimaryAlive(fn.Name) {
		return nil
	}
	if h, err := state.Home(n.View(), fn.Name); err == nil && h.Node != n.ID() {
		ctx, cancel := context.WithTimeout(ctx, statePrimaryQueryTimeout)
		defer cancel()
		if b, err := control.Fetch(ctx, n.meshLink.Control(h.Node), "/queue/"+fn.Name); err == nil && json.Unmarshal(b, &list) == nil {
			return list
		}
	}
	return n.queue.List(ctx, fn) // reports the error in Status.Trouble
}

// isStatePrimaryAlive reports whether the function has state on a reachable node, where the messages of removed
// triggers may still wait.
func (n *Node) isStatePrimaryAlive(function string) bool {
	v := n.View()
	h, err := state.Home(v, function)
	return err == nil && v.Observed.Nodes[h.Node] != nil && v.Observed.Nodes[h.Node].State == perigee.NodeAlive
}

// checkQueuePeekAllowed responds with 403 and returns false if the request would pass message bodies through a node
// that the function's placement rules exclude.
func (n *Node) checkQueuePeekAllowed(w http.ResponseWriter, r *http.Request, through perigee.NodeClaims) bool {
	if err := state.Allows(n.View(), r.PathValue("function"), through); err != nil && r.Method == http.MethodGet {
		writeJSONError(w, http.StatusForbidden, err)
		return false
	}
	return true
}

// serveQueue forwards a peek, retry or purge request to the primary of the function's state.
func (n *Node) serveQueue(w http.ResponseWriter, r *http.Request) {
	function := r.PathValue("function")
	if !n.checkQueuePeekAllowed(w, r, n.Claims()) {
		return
	}
	if do := r.URL.Query().Get("do"); do != "retry" && do != "purge" { // the request may carry a message
		if err := n.checkResidency(function); err != nil {
			writeJSONError(w, http.StatusForbidden, err)
			return
		}
	}
	h, err := state.Home(n.View(), function)
	if err != nil {
		writeJSONError(w, http.StatusServiceUnavailable, err)
		return
	}
	// A send from this node waits for a failover, which a request that is proxied to the primary would not.
	sends := r.Method == http.MethodPost && !r.URL.Query().Has("do") && state.Allows(n.View(), function, n.Claims()) == nil
	if h.Node == n.ID() || sends {
		n.queue.Manage(w, r)
		return
	}
	proxy := httputil.ReverseProxy{
		Transport: n.meshLink.Control(h.Node),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL = &url.URL{Scheme: "http", Host: "perigee", Path: "/queue/" + function + "/" + r.PathValue("line"), RawQuery: r.URL.RawQuery}
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			writeJSONError(w, http.StatusServiceUnavailable, fmt.Errorf("the messages of %s are on %s, which can't be reached: %w", function, h.Node, err))
		},
	}
	proxy.ServeHTTP(w, r)
}
