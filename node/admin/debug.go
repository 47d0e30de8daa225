package admin

import (
	"context"
	"net/url"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/monitor/debugreport"
)

// DebugReport returns the profiles of any running node, after it has profiled its CPU for the given time. It requires an
// operator key or the admin socket.
func (c *Client) DebugReport(ctx context.Context, node perigee.NodeID, cpuTime time.Duration) (r debugreport.Report, err error) {
	return r, c.get(ctx, "/v1/debug/"+url.PathEscape(string(node))+"?"+url.Values{"cpu": {cpuTime.String()}}.Encode(), &r)
}
