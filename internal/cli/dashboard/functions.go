package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

const functionsPerPage = 50

// functionList is a table of functions with their traffic.
type functionList struct {
	Functions result[[]admin.FunctionStatus]
	Traffic   result[*traffic]
	Rows      []functionRow
	Troubled  int // functions that have a problem

	Sortable       bool
	Order          string
	From           perigee.Region // only requests that entered here; "" = all
	Regions        []*region
	Matches        int
	Previous, Next int // page numbers; 0 = none
}

type functionRow struct {
	*admin.FunctionStatus
	Stats         admin.TrafficStats
	Ready, Wanted int // replicas
	Badge         badge
	failing       int // percentage of requests that fail; whole, so that one failure does not outrank a slow function
}

func (v *visit) functionsQuery() query[[]admin.FunctionStatus] {
	return query[[]admin.FunctionStatus]{"functions", "", v.refreshInterval(), func(ctx context.Context, c Cluster) ([]admin.FunctionStatus, error) {
		return c.BriefFunctions(ctx)
	}}
}

func functionsPage(v *visit) page {
	from, grouping := perigee.Region(v.Query.Get("from")), admin.ByFunction
	if from != "" {
		grouping |= admin.ByEntry
	}
	functions := v.functionsQuery().start(v)
	t := v.trafficQuery(v.Range, admin.TrafficQuery{Groups: []admin.Grouping{grouping}}).load(v)
	l := newFunctionList(functions(), t, grouping, from)
	l.Sortable, l.Regions = true, v.regions()
	if from != "" && !slices.ContainsFunc(l.Regions, func(r *region) bool { return r.Code == from }) {
		return notFound("The cluster has no nodes in the region " + string(from) + ".")
	}
	text := strings.ToLower(strings.TrimSpace(v.Query.Get("q")))
	l.Rows = slices.DeleteFunc(l.Rows, func(r functionRow) bool { return !strings.Contains(r.Name, text) })
	l.sort(v.Query.Get("sort"))

	l.Matches = len(l.Rows)
	last := max(1, (l.Matches+functionsPerPage-1)/functionsPerPage)
	number, _ := strconv.Atoi(v.Query.Get("page"))
	number = min(max(number, 1), last)
	l.Rows = l.Rows[(number-1)*functionsPerPage : min(number*functionsPerPage, l.Matches)]
	l.Previous, l.Next = number-1, (number+1)%(last+1)
	return page{Template: "functions", Title: "Functions", Section: "functions", Commands: []string{"ls"}, Data: l}
}

func newFunctionList(functions result[[]admin.FunctionStatus], t result[*traffic], grouping admin.Grouping, from perigee.Region) functionList {
	l := functionList{Functions: functions, Traffic: t, From: from}
	stats := map[string]admin.TrafficStats{}
	if t.OK {
		for _, row := range t.Value.tables[grouping] {
			if row.Entry == from {
				stats[row.Function] = row.TrafficStats
			}
		}
	}
	for i, f := range functions.Value {
		l.Rows = append(l.Rows, newFunctionRow(&functions.Value[i], stats[f.Name]))
		if l.Rows[i].Badge.Health.rank() >= warning.rank() {
			l.Troubled++
		}
	}
	return l
}

func newFunctionRow(f *admin.FunctionStatus, stats admin.TrafficStats) functionRow {
	r := functionRow{FunctionStatus: f, Stats: stats, failing: int(100 * stats.ErrorRate())}
	serving := false
	for _, h := range f.Holders {
		up := h.State == perigee.NodeAlive || h.State == perigee.NodeSuspect
		serving = serving || up && h.Warmth > perigee.Absent
		if h.Planned {
			r.Wanted++
			if up && h.Warmth >= h.Wanted {
				r.Ready++
			}
		}
	}
	switch errors := errorHealth(stats.ErrorRate()); {
	case f.Rollout != nil && f.Rollout.Stage == placement.StageStopped:
		r.Badge = badge{bad, "Rollout stopped"}
	case !serving && (f.Rollout == nil || r.Wanted == 0):
		r.Badge, r.failing = badge{bad, "Unavailable"}, 100
	case errors != good:
		r.Badge = badge{errors, "Errors"}
	case len(f.Conflicts) > 0:
		r.Badge = badge{warning, "Deploy conflict"}
	case f.SplitStatus != nil && splitBadge(f.SplitStatus).Health == warning:
		r.Badge = splitBadge(f.SplitStatus)
	case f.Rollout != nil:
		r.Badge = badge{neutral, "Rolling out"}
	case r.Ready < r.Wanted || len(f.Plan.Unsatisfied) > 0:
		r.Badge = badge{warning, "Replicas missing"}
	case f.SplitStatus != nil:
		r.Badge = splitBadge(f.SplitStatus)
	default:
		r.Badge = badge{good, "Serving"}
	}
	return r
}

func splitBadge(s *placement.Split) badge {
	switch s.State {
	case placement.SplitRunning:
		return badge{good, fmt.Sprintf("Split at %g%%", s.Percent)}
	case placement.SplitStarting:
		return badge{neutral, "Split starting"}
	case placement.SplitRolledBack:
		return badge{warning, "Split rolled back"}
	}
	return badge{warning, "Split " + string(s.State)}
}

// sort orders the rows by a column. The default order is worst first: by condition, error rate and latency.
func (l *functionList) sort(order string) {
	key := map[string]func(*functionRow) float64{
		"name":     func(*functionRow) float64 { return 0 },
		"requests": func(r *functionRow) float64 { return float64(r.Stats.Requests) },
		"errors":   func(r *functionRow) float64 { return r.Stats.ErrorRate() },
		"p95":      func(r *functionRow) float64 { return r.Stats.P95 },
	}[order]
	if key != nil {
		l.Order = order
	}
	slices.SortFunc(l.Rows, func(a, b functionRow) int {
		if key != nil {
			return cmp.Or(cmp.Compare(key(&b), key(&a)), cmp.Compare(a.Name, b.Name))
		}
		return cmp.Or(
			cmp.Compare(b.Badge.Health.rank(), a.Badge.Health.rank()),
			cmp.Compare(b.failing, a.failing), cmp.Compare(b.Stats.P95, a.Stats.P95), cmp.Compare(a.Name, b.Name),
		)
	})
}

// SlowestP95 returns the scale of the latency bars.
func (l functionList) SlowestP95() (ms float64) {
	for _, r := range l.Rows {
		ms = max(ms, r.Stats.P95)
	}
	return ms
}
