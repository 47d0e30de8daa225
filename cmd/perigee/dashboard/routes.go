package dashboard

import (
	"context"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/routeprofile"
)

// loadRoutes returns the measured routes of a function, or nil if it makes no calls or has a near setting.
func loadRoutes(v *visit, f *admin.FunctionStatus) *result[admin.Routes] {
	if !routeprofile.Measures(f.Function) {
		return nil
	}
	routes := query[admin.Routes]{"routes", f.Name, 2 * v.refreshInterval(), func(ctx context.Context, c Cluster) (admin.Routes, error) {
		return c.Routes(ctx, f.Name)
	}}.load(v)
	return &routes
}
