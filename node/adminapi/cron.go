package adminapi

import (
	"context"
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

var schedulesMethod = peercall.Method[string, []admin.ScheduleStatus]{Route: "GET /cron/{function}", Param: "function"}

func (api *Schedules) localSchedules(ctx context.Context, _ perigee.NodeClaims, function string) ([]admin.ScheduleStatus, error) {
	if fn := api.View().Desired.Functions[function]; fn != nil {
		return api.Cron.List(ctx, fn), nil
	}
	return []admin.ScheduleStatus{}, nil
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
		if list, err := schedulesMethod.Send(ctx, api.Control(h.Node), fn.Name); err == nil {
			return list
		}
	}
	return api.Cron.List(ctx, fn) // reports the error in Status.Trouble
}
