package admin

import (
	"context"
	"net/url"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
)

// Schedules lists a function's schedules and their last runs. If function is "", it covers all functions.
func (c *Client) Schedules(ctx context.Context, function string) ([]ScheduleStatus, error) {
	return c.get[[]ScheduleStatus](ctx, "/v1/cron?"+url.Values{"function": {function}}.Encode())
}

// ScheduleStatus describes a schedule and its recent runs.
type ScheduleStatus struct {
	Function string `json:"function"`
	perigee.Trigger
	ID      string         `json:"id"`
	Next    time.Time      `json:"next"`
	Runs    []schedule.Run `json:"runs"`              // the latest first
	Trouble string         `json:"trouble,omitempty"` // why Runs is incomplete; empty if it is complete
	Paused  *perigee.Pause `json:"paused,omitempty"`  // if set, the run at Next happens only if the pause ends first
}
