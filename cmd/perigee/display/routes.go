package display

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/placement"
)

// Routes prints where each route runs and what that saves, and the cost of the hard rules. A route without measured
// results shows the prediction.
func Routes(w io.Writer, routes []placement.RoutePlacement) error {
	columns := []string{"ROUTE", "FROM", "RATE", "ROUND TRIPS", "RUNS IN", "TIME", "SAVED"}
	hasRule := slices.ContainsFunc(routes, func(r placement.RoutePlacement) bool { return r.Rule != "" })
	if hasRule {
		columns = append(columns, "HARD RULE")
	}
	out := NewTable(columns...)
	for _, r := range routes {
		add := func(name, runs, took, saved string) {
			row := []string{name, string(r.From), routeRate(r.Rate), r.TripsText(), runs, took, saved}
			if hasRule {
				row = append(row, RuleCost(r))
			}
			out.AddRow(row...)
		}
		if len(r.Results) == 0 {
			add(r.Route, cmp.Or(string(r.Runs), "nowhere"), MillisRounded(r.Time)+" (predicted)", saving(r.Saved))
		}
		for _, m := range r.Results {
			name := r.Route
			if len(r.Results) > 1 {
				name, _, _ = strings.Cut(name, " (") // the class of the counts
				name += " (" + m.Clients() + ")"
			}
			saved := saving(m.Saved())
			if m.Nearest == 0 && m.Runs == r.Runs && r.Saved >= time.Millisecond {
				saved = saving(r.Saved) + " (predicted)"
			}
			add(name, string(m.Runs), MillisRounded(m.Median), saved)
		}
	}
	return out.Write(w)
}

// routeRate does not round the traffic of a quiet route to none.
func routeRate(perSecond float64) string {
	if perSecond > 0 && perSecond < 0.01 {
		return "<0.01/s"
	}
	return fmt.Sprintf("%.2f/s", perSecond)
}

func saving(d time.Duration) string {
	if d < time.Millisecond {
		return "-"
	}
	return MillisRounded(d)
}

// RuleCost says what a hard rule costs a route.
func RuleCost(r placement.RoutePlacement) string {
	if r.Rule == "" {
		return "-"
	}
	return fmt.Sprintf("%s costs up to %s", r.Rule, MillisRounded(r.RuleCost))
}
