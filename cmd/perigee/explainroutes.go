package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/routeprofile"
	"github.com/perigee-edge/perigee/placement"
)

// measuredRoutes returns the routes of a function, or nil if there are none to show. If they cannot be read, as with a
// key of another team, Hidden says why, because the rest of the placement is still worth printing.
func measuredRoutes(ctx context.Context, p *admin.UserClient, s *admin.FunctionStatus) *admin.Routes {
	if !routeprofile.Measures(s.Function) {
		return nil
	}
	switch routes, err := p.Routes(ctx, s.Name); {
	case err != nil:
		return &admin.Routes{Measured: true, Hidden: err.Error()}
	case len(routes.Routes) > 0:
		return &routes
	}
	return nil
}

func explainRoutes(w io.Writer, r *admin.Routes) error {
	if r == nil {
		return nil
	}
	if len(r.Routes) > 0 {
		fmt.Fprintln(w)
		if err := display.Routes(w, r.Routes); err != nil {
			return err
		}
	}
	if r.Hidden != "" {
		fmt.Fprintf(w, "\nPaths and hosts are not shown: %s\n", r.Hidden)
	}
	return nil
}

// printRouteChanges prints the effect of a simulated change on each route.
func printRouteChanges(w io.Writer, f *placement.FunctionOutcome) error {
	if len(f.Routes) == 0 || len(f.Routes) != len(f.RoutesNow) {
		return nil
	}
	columns := []string{"  ROUTE", "FROM", "ROUND TRIPS", "NETWORK NOW", "RUNS IN", "NETWORK AFTER", "RUNS IN", "SAVED"}
	hasRule := slices.ContainsFunc(f.Routes, func(r placement.RoutePlacement) bool { return r.Rule != "" })
	if hasRule {
		columns = append(columns, "HARD RULE")
	}
	out := display.NewTable(columns...)
	for i, then := range f.Routes {
		now := f.RoutesNow[i]
		row := []string{
			"  " + then.Route, string(then.From), then.TripsText(), display.MillisRounded(now.Time), cmp.Or(string(now.Runs), "nowhere"),
			display.MillisRounded(then.Time), cmp.Or(string(then.Runs), "nowhere"), display.MillisRounded(then.Saved),
		}
		if hasRule {
			row = append(row, display.RuleCost(then))
		}
		out.AddRow(row...)
	}
	fmt.Fprintln(w)
	return out.Write(w)
}
