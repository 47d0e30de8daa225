package admin

import (
	"context"
	"net/url"

	"github.com/perigee-edge/perigee/placement"
)

// Routes explains where each route of a function runs.
type Routes struct {
	Measured bool                       `json:"measured"`         // the function can make calls and has no near setting
	Routes   []placement.RoutePlacement `json:"routes"`           // by route and entry region
	Hidden   string                     `json:"hidden,omitempty"` // why numbers replace the paths and hosts, if they do
}

// Routes returns the measured round trips and the placement of a function's routes.
func (c *Client) Routes(ctx context.Context, function string) (Routes, error) {
	return c.get[Routes](ctx, "/v1/functions/"+url.PathEscape(function)+"/routes")
}

// Hints returns the entries of the cluster's status that say how its shape slows a function down, and which files its
// containers lose.
func (c *Client) Hints(ctx context.Context, function string) ([]Problem, error) {
	return c.get[[]Problem](ctx, "/v1/functions/"+url.PathEscape(function)+"/hints")
}
