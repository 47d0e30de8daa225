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
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/placement"
)

const functionsPerPage = 50

// functionList is a table of functions with their traffic.
type functionList struct {
	Functions result[[]admin.FunctionStatus]
	Traffic   result[*trafficReport]
	Rows      []functionRow
	Troubled  int // functions that have a problem, apart from previews

	Sortable       bool
	Order          string
	From           perigee.Region // only requests that entered here; "" = all
	Regions        []*region
	Environments   []string // those that have functions, sorted
	Matches        int
	Previous, Next int // page numbers; 0 = none
}

type functionRow struct {
	*admin.FunctionStatus
	Stats         admin.TrafficStats
	Ready, Wanted int // replicas
	Badge         badge
	Environment   string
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
	functions, status := v.functionsQuery().start(v), v.statusQuery().start(v)
	t := v.trafficQuery(v.Range, admin.TrafficQuery{Groups: []admin.Grouping{grouping}}).load(v)
	l := newFunctionList(functions(), status(), t, grouping, from)
	l.Sortable, l.Regions = true, v.regions()
	if from != "" && !slices.ContainsFunc(l.Regions, func(r *region) bool { return r.Code == from }) {
		return notFound("The cluster has no nodes in the region " + string(from) + ".")
	}
	text := strings.ToLower(strings.TrimSpace(v.Query.Get("q")))
	for _, r := range l.Rows {
		l.Environments = append(l.Environments, r.Environment)
	}
	slices.Sort(l.Environments)
	l.Environments = slices.Compact(l.Environments)
	environment := v.Query.Get("environment")
	l.Rows = slices.DeleteFunc(l.Rows, func(r functionRow) bool {
		return !strings.Contains(r.Name, text) || (environment != "" && r.Environment != environment)
	})
	l.sort(v.Query.Get("sort"))

	l.Matches = len(l.Rows)
	last := max(1, (l.Matches+functionsPerPage-1)/functionsPerPage)
	number, _ := strconv.Atoi(v.Query.Get("page"))
	number = min(max(number, 1), last)
	l.Rows = l.Rows[(number-1)*functionsPerPage : min(number*functionsPerPage, l.Matches)]
	l.Previous, l.Next = number-1, (number+1)%(last+1)
	return page{Template: "functions", Title: "Functions", Section: "functions", Commands: []string{"ls"}, Data: l}
}

func newFunctionList(functions result[[]admin.FunctionStatus], status result[admin.Status], t result[*trafficReport], grouping admin.Grouping, from perigee.Region) functionList {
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
		l.Rows = append(l.Rows, newFunctionRow(&functions.Value[i], stats[f.Name], &status.Value))
		if l.Rows[i].Badge.Health.rank() >= warning.rank() {
			l.Troubled++
		}
	}
	return l
}

const productionEnvironment = "production"

func environmentOf(f *admin.FunctionStatus) string {
	return cmp.Or(f.Live.Manifest.Environment.Name, productionEnvironment)
}

// problemBadge returns the badge for a function's worst problem among the kinds that have one, or the zero badge.
func problemBadge(status *admin.Status, function string) badge {
	for _, p := range status.Problems {
		if label := admin.DescribeProblem(string(p.Kind)).Badge; label != "" && slices.Contains(p.Functions, function) {
			return badge{severityHealth(p.Severity), label}
		}
	}
	return badge{}
}

// attentionBadge returns a general badge if a function has any problem of its own, or the zero badge.
func attentionBadge(status *admin.Status, function string) badge {
	for _, p := range status.Problems {
		isOwn := p.Subject.Node == "" && p.Subject.Region == "" && slices.Contains(p.Functions, function)
		if isOwn && p.Severity != admin.SeverityInfo {
			return badge{severityHealth(p.Severity), "Needs attention"}
		}
	}
	return badge{}
}

func severityHealth(s admin.Severity) health {
	return cmp.Or(map[admin.Severity]health{admin.SeverityCritical: bad, admin.SeverityWarning: warning}[s], neutral)
}

// newFunctionRow takes the badge from the status where it can, so that the dashboard agrees with `perigee status`.
func newFunctionRow(f *admin.FunctionStatus, stats admin.TrafficStats, status *admin.Status) functionRow {
	r := functionRow{FunctionStatus: f, Environment: environmentOf(f), Stats: stats, failing: int(100 * stats.ErrorRate())}
	serving := false
	for _, h := range f.Replicas {
		up := h.State == perigee.NodeAlive || h.State == perigee.NodeSuspect
		serving = serving || (up && h.Warmth > perigee.Absent)
		if h.Planned {
			r.Wanted++
			if up && h.Warmth >= h.Wanted {
				r.Ready++
			}
		}
	}
	switch errors, problem := errorHealth(stats.ErrorRate()), problemBadge(status, f.Name); {
	case f.OutOfScope:
		r.Badge = badge{neutral, "Outside your scope"}
	case problem.Text != "":
		r.Badge = problem
	case f.Rollout != nil && f.Rollout.Stage == placement.StageStopped:
		r.Badge = badge{warning, "Rollout failed"}
	case !serving && (f.Rollout == nil || r.Wanted == 0):
		r.Badge, r.failing = badge{bad, "Unavailable"}, 100
	case errors != good && status.Manifests == 0: // the status, which judges error rates, could not be loaded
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
		r.Badge = cmp.Or(attentionBadge(status, f.Name), splitBadge(f.SplitStatus))
	default:
		r.Badge = cmp.Or(attentionBadge(status, f.Name), badge{good, "Serving"})
	}
	if r.Environment == perigee.PreviewEnvironment && r.Badge.Health != good {
		r.Badge.Health = neutral
	}
	return r
}

// splitFailing reports whether the candidate's recent requests meet the condition of the alert PerigeeSplitErrors.
func splitFailing(s *placement.Split) bool {
	return s.Recent.Candidate.Errors >= traffic.MinErrors && s.Recent.Candidate.ErrorPercent() > 100*traffic.MaxShare
}

func splitBadge(s *placement.Split) badge {
	switch s.State {
	case placement.SplitRunning:
		return badge{neutral, fmt.Sprintf("Split at %g%%", s.Percent)}
	case placement.SplitStarting:
		return badge{neutral, "Split starting"}
	case placement.SplitRolledBack:
		return badge{warning, "Split rolled back"}
	}
	return badge{warning, "Split " + string(s.State)}
}

// group returns the row's position in the default order. Functions with problems come first. The others follow in groups:
// production, other environments, previews, and those that the key may not see.
func (r *functionRow) group() int {
	switch {
	case r.OutOfScope:
		return 3
	case r.Badge.Health.rank() >= warning.rank():
		return -r.Badge.Health.rank()
	case r.Environment == productionEnvironment:
		return 0
	case r.Environment == perigee.PreviewEnvironment:
		return 2
	}
	return 1
}

// sort orders the rows by a column. The default order is worst first: by group, error rate and latency.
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
			cmp.Compare(a.group(), b.group()),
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
