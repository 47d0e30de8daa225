package adminapi

import (
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/routeprofile"
	"github.com/perigee-edge/perigee/placement"
)

// serveRoutes handles GET /v1/functions/{function}/routes.
func (api *Routing) serveRoutes(r *http.Request) (any, error) {
	name := r.PathValue("function")
	profiles, err := api.Profiles.Fetch(r.Context(), name)
	v := api.View()
	fn := v.Desired.Functions[name]
	switch {
	case fn == nil:
		return nil, fmt.Errorf("unknown function %q: `perigee ls` lists the deployed functions", name)
	case err != nil && profiles[name] == nil:
		return nil, err
	}
	out := admin.Routes{Measured: routeprofile.Measures(fn), Routes: profiles[name].Explain(fn, v)}
	if err := api.Access.CheckResidency(name); err != nil && len(out.Routes) > 0 {
		out.Hidden = err.Error()
		return out, nil
	}
	api.addResults(r.Context(), v, name, out.Routes)
	return out, nil
}

// visibleProfiles returns the profiles of the functions that have traffic. Those outside the scope of the caller's key
// are anonymous.
func (api *Routing) visibleProfiles(r *http.Request, v *perigee.View) map[string]*placement.Profile {
	profiles, err := api.Profiles.Fetch(r.Context(), slices.Collect(maps.Keys(placement.CallsOf(v, nil)))...)
	if err != nil { // a simulation is most needed during an outage
		api.Log.Warn("simulating without the latest round trips of some functions", "err", err)
	}
	check := api.Access.ForRequest(r)
	for name, p := range profiles {
		if check(name) != nil {
			profiles[name] = p.Anonymous()
		}
	}
	return profiles
}
