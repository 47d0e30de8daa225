package admin

import (
	"context"
	"net/http"
	"net/url"

	"github.com/perigee-edge/perigee/node/cron"
)

// Schedules lists a function's schedules and their last runs. If function is "", it covers all functions.
func (c *Client) Schedules(ctx context.Context, function string) (list []cron.Status, err error) {
	resp, err := c.do(ctx, http.MethodGet, "/v1/cron?"+url.Values{"function": {function}}.Encode(), nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil, nil // older versions have no schedules
	}
	return list, c.decode(resp, &list)
}
