package node

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/ops/triggerset"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/cron"
	"github.com/perigee-edge/perigee/state"
)

const statePrimaryQueryTimeout = 10 * time.Second // timeout for the primary to list schedules or queues

// initCron creates the schedule runner and its control route.
func (n *Node) initCron(mux *http.ServeMux) {
	n.cron = cron.New(cron.Config{
		Self: n.ID(), View: n.View, Watch: n.state.WatchLed, Led: n.state.Led, Resting: n.handedOver.Load, State: n.state.Do,
		Rollout: n.rollouts.Of, Serve: n.serveTrigger, Logger: n.log,
	})
	mux.Handle("GET /cron/{function}", control.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		out := []cron.Status{}
		if fn := n.View().Desired.Functions[r.PathValue("function")]; fn != nil {
			out = n.cron.List(r.Context(), fn)
		}
		control.WriteJSON(w, http.StatusOK, out)
	}))
}

// serveCron lists the schedules that the caller may see.
func (n *Node) serveCron(r *http.Request) (any, error) {
	function, may := r.URL.Query().Get("function"), n.functionAccessCheck(r)
	out := []cron.Status{}
	for _, fn := range n.View().Desired.ByName() {
		if (function == "" || function == fn.Name) && may(fn.Name) == nil {
			out = append(out, n.listSchedules(r.Context(), fn)...)
		}
	}
	return out, nil
}

// listSchedules asks the primary of a function's state for its schedules, because this node may not be allowed to
// read the run history.
func (n *Node) listSchedules(ctx context.Context, fn *perigee.Function) []cron.Status {
	if !slices.ContainsFunc(n.functionTriggers(n.View(), fn).Declared(), func(t triggerset.Trigger) bool { return t.Cron != "" }) {
		return nil
	}
	if h, err := state.Home(n.View(), fn.Name); err == nil && h.Node != n.ID() {
		ctx, cancel := context.WithTimeout(ctx, statePrimaryQueryTimeout)
		defer cancel()
		var list []cron.Status
		if b, err := control.Fetch(ctx, n.meshLink.Control(h.Node), "/cron/"+fn.Name); err == nil && json.Unmarshal(b, &list) == nil {
			return list
		}
	}
	return n.cron.List(ctx, fn) // reports the error in Status.Trouble
}
