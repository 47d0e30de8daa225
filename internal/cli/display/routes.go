package display

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/placement"
)

// Routes prints where each route runs and what that saves, and the cost of the hard rules.
func Routes(w io.Writer, routes []placement.RoutePlacement) error {
	columns := []string{"ROUTE", "FROM", "RATE", "ROUND TRIPS", "RUNS IN", "NETWORK", "SAVED"}
	hasRule := slices.ContainsFunc(routes, func(r placement.RoutePlacement) bool { return r.Rule != "" })
	if hasRule {
		columns = append(columns, "HARD RULE")
	}
	out := NewTable(columns...)
	for _, r := range routes {
		row := []string{r.Route, string(r.From), fmt.Sprintf("%.2f/s", r.Rate), r.TripsText(), cmp.Or(string(r.Runs), "nowhere"), MillisRounded(r.Time), "-"}
		if r.Saved >= time.Millisecond {
			row[len(row)-1] = MillisRounded(r.Saved)
		}
		if hasRule {
			row = append(row, RuleCost(r))
		}
		out.AddRow(row...)
	}
	return out.Write(w)
}

// RuleCost says what a hard rule costs a route.
func RuleCost(r placement.RoutePlacement) string {
	if r.Rule == "" {
		return "-"
	}
	return fmt.Sprintf("%s costs up to %s", r.Rule, MillisRounded(r.RuleCost))
}
