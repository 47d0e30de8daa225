package adminapi

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/node/trigger/cron"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/storage/group"
)

const statePrimaryQueryTimeout = 10 * time.Second // timeout for the primary to list schedules or queues

// Schedules lists schedules and their runs.
type Schedules struct {
	*Member

	Rollouts *worker.Rollouts
	Cron     *cron.Runner
}

func (api *Schedules) handlePeers(mux *http.ServeMux) {
	mux.Handle("GET /cron/{function}", peercall.MembersOnly(func(w http.ResponseWriter, r *http.Request) {
		out := []admin.ScheduleStatus{}
		if fn := api.View().Desired.Functions[r.PathValue("function")]; fn != nil {
			out = api.Cron.List(r.Context(), fn)
		}
		peercall.WriteJSON(w, http.StatusOK, out)
	}))
}

// serveCron lists the schedules that the caller may see.
func (api *Schedules) serveCron(r *http.Request) (any, error) {
	function, may := r.URL.Query().Get("function"), api.Access.ForRequest(r)
	out := []admin.ScheduleStatus{}
	for _, fn := range api.View().Desired.ByName() {
		if (function == "" || function == fn.Name) && may(fn.Name) == nil {
			out = append(out, api.listSchedules(r.Context(), fn)...)
		}
	}
	return out, nil
}

// listSchedules asks the primary of a function's state for its schedules, because this node may not be allowed to
// read the run history.
func (api *Schedules) listSchedules(ctx context.Context, fn *perigee.Function) []admin.ScheduleStatus {
	if !slices.ContainsFunc(trigger.ForFunction(api.View(), fn, api.Rollouts.Of).Declared(), func(t trigger.Trigger) bool { return t.Cron != "" }) {
		return nil
	}
	if h, err := group.KeyNamed(fn.Name).Primary(api.View()); err == nil && h.Node != api.ID() {
		ctx, cancel := context.WithTimeout(ctx, statePrimaryQueryTimeout)
		defer cancel()
		var list []admin.ScheduleStatus
		if b, err := peercall.Fetch(ctx, api.Control(h.Node), "/cron/"+fn.Name); err == nil && json.Unmarshal(b, &list) == nil {
			return list
		}
	}
	return api.Cron.List(ctx, fn) // reports the error in Status.Trouble
}
