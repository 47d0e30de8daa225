package admin

import (
	"context"
	"net/url"

	"github.com/perigee-edge/perigee/node/trigger/cron"
)

// Schedules lists a function's schedules and their last runs. If function is "", it covers all functions.
func (c *Client) Schedules(ctx context.Context, function string) (list []cron.Status, err error) {
	return list, c.get(ctx, "/v1/cron?"+url.Values{"function": {function}}.Encode(), &list)
}
