package dashboard

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// functionView is the data of a function's page.
type functionView struct {
	functionRow
	Problems []admin.Problem
	Tab      any
}

// tabLoader loads one tab of a function's page. It returns the tab's template, commands and data.
type tabLoader func(*visit, *admin.FunctionStatus) page

func functionPage(tab tabLoader) pageLoader {
	return func(v *visit) page {
		name := v.request.PathValue("name")
		status := v.statusQuery().start(v)
		recent := v.trafficQuery(v.Range, admin.TrafficQuery{Function: name}).start(v)
		f := v.functionQuery(name).load(v)
		switch {
		case !f.OK:
			return page{
				Template: "message",
				Title:    name,
				Data:     "The function could not be loaded: " + f.Err.Error(),
				Status:   http.StatusBadGateway,
			}
		case f.Value == nil:
			return notFound("The cluster has no function named " + name + ". It may have been removed.")
		}
		if f.Value.OutOfScope && !slices.Contains([]string{"revisions", "placement"}, path.Base(v.request.Pattern)) {
			return page{
				Template: "message",
				Title:    name,
				Section:  "functions",
				Status:   http.StatusForbidden,
				Data:     "Your key may not deploy " + name + ", so it may not see its traffic, logs or data. Ask an operator for a wider token.",
			}
		}
		p := tab(v, f.Value)
		if p.Status == http.StatusNotFound {
			return p
		}
		var stats admin.TrafficStats
		if t := recent(); t.OK {
			stats = t.Value.Total
		}
		p.Title, p.Section = strings.TrimSuffix(name+" · "+p.Title, " · "), "functions"
		health := status()
		problems := problemsOf(health, func(p admin.Problem) bool { return p.Subject.Function == name })
		if len(problems) == 0 { // the function's own problems already name the nodes that cause them
			problems = problemsOf(health, func(p admin.Problem) bool { return slices.Contains(p.Functions, name) })
		}
		if len(problems) > 0 && problems[0].Severity != admin.SeverityInfo { // notes would push the causes off the screen
			problems = slices.DeleteFunc(problems, func(p admin.Problem) bool { return p.Severity == admin.SeverityInfo })
		}
		p.Data = functionView{newFunctionRow(f.Value, stats, &health.Value), problems, p.Data}
		return p
	}
}

// functionQuery has the value nil if the function does not exist.
func (v *visit) functionQuery(name string) query[*admin.FunctionStatus] {
	return query[*admin.FunctionStatus]{"function", name, retryDelay, func(ctx context.Context, c Cluster) (*admin.FunctionStatus, error) {
		f, _, err := c.Function(ctx, name)
		if errors.Is(err, admin.ErrNotFound) {
			return nil, nil
		}
		return f, err
	}}
}

func trafficTab(v *visit, f *admin.FunctionStatus) page {
	loadHistory, sample := v.historyQuery(f.Name, "").start(v), v.failuresQuery(f).start(v)
	t := v.trafficQuery(v.Range, admin.TrafficQuery{Function: f.Name, Groups: []admin.Grouping{admin.ByTime, admin.ByTime | admin.ByEntry, admin.ByEntry, byRoute}}).load(v)
	history := loadHistory()
	g := v.geography(t, v.Range, nil)
	g.Function = f.Name
	if f.Live.Manifest.HasObjects() {
		v.drawObjects(&g.Map, v.stateQuery(f.Name).load(v).Value)
	}
	return page{
		Template: "function-traffic",
		Commands: []string{"show " + f.Name, "tail " + f.Name},
		Data: struct {
			Traffic   result[*trafficReport]
			Geography geography
			History   result[admin.History]
			Causes    causeList
		}{t, g, history, newCauseList(sample(), v.Now.Add(-v.Range.Length), t.Value, history.Value.Changes)},
	}
}

// revisionRow is a revision with its traffic.
type revisionRow struct {
	admin.RevisionStatus
	By    string // the name of the author's key, or its ID
	Stats admin.TrafficStats
	Share float64 // this revision's share of the requests that ran
}

// Note returns the revision's commit and message.
func (r revisionRow) Note() string {
	return (&perigee.Revision{Commit: r.Commit, Message: r.Message}).Note()
}

func revisionsTab(v *visit, f *admin.FunctionStatus) page {
	loadHistory := v.historyQuery(f.Name, "").start(v)
	t := v.trafficQuery(v.Range, admin.TrafficQuery{Function: f.Name, Groups: []admin.Grouping{admin.ByRevision}}).load(v)
	history := loadHistory()
	names := map[perigee.KeyID]string{}
	for _, c := range history.Value.Changes {
		names[c.Key] = c.KeyName
	}
	stats, ran := map[perigee.RevisionID]admin.TrafficStats{}, uint64(0)
	if t.OK {
		for _, row := range t.Value.tables[admin.ByRevision] {
			stats[row.Revision] = row.TrafficStats
			if row.Revision != "" {
				ran += row.Requests
			}
		}
	}
	var rows []revisionRow
	for _, r := range f.Revisions[:min(len(f.Revisions), maxChanges)] {
		rows = append(rows, revisionRow{r, cmp.Or(names[r.Author], string(r.Author)), stats[r.ID], float64(stats[r.ID].Requests) / float64(max(1, ran))})
	}
	commands := []string{"show " + f.Name, "history " + f.Name}
	if f.SplitStatus != nil {
		commands = append(commands, "split "+f.Name)
	}
	return page{
		Template: "function-revisions",
		Title:    "Revisions",
		Commands: commands,
		Data: struct {
			Traffic result[*trafficReport]
			Rows    []revisionRow
			History result[admin.History]
		}{t, rows, history},
	}
}

func stateTab(v *visit, f *admin.FunctionStatus) page {
	ttl := v.refreshInterval()
	buckets := v.stateQuery(f.Name).start(v)
	queues := query[[]admin.QueueStatus]{"queues", f.Name, ttl, func(ctx context.Context, c Cluster) ([]admin.QueueStatus, error) { return c.Queues(ctx, f.Name) }}.start(v)
	schedules := query[[]admin.ScheduleStatus]{"schedules", f.Name, ttl, func(ctx context.Context, c Cluster) ([]admin.ScheduleStatus, error) { return c.Schedules(ctx, f.Name) }}.start(v)
	tab := struct {
		State         result[admin.State]
		Primary       *admin.StatePrimary // nil = no primary
		Cells         []admin.StateCell
		Own, Internal []perigee.KeptStore
		Queues        result[[]admin.QueueStatus]
		Schedules     result[[]admin.ScheduleStatus]
	}{
		State:     buckets(),
		Queues:    queues(),
		Schedules: schedules(),
	}
	tab.Cells = cellsOf(tab.State.Value)
	if primary, ok := tab.State.Value.Primaries[f.Name]; ok {
		tab.Primary = &primary
	}
	for _, b := range tab.State.Value.Buckets {
		if strings.HasPrefix(b.Bucket, "_") {
			tab.Internal = append(tab.Internal, b)
		} else {
			tab.Own = append(tab.Own, b)
		}
	}
	return page{
		Template: "function-state",
		Title:    "State",
		Commands: []string{"state ls " + f.Name, "queue ls " + f.Name, "cron ls " + f.Name},
		Data:     tab,
	}
}

// runBadge describes the outcome of a scheduled run.
func runBadge(r schedule.Run) badge {
	switch {
	case !r.Ended.IsZero() && r.Status == 0:
		return badge{bad, "No response"}
	case !r.Ended.IsZero():
		return badge{statusHealth(r.Status), strconv.Itoa(r.Status)}
	case time.Since(r.Seen) > schedule.Lease:
		return badge{bad, "Interrupted"}
	case r.Status != 0:
		return badge{warning, "Retrying"}
	}
	return badge{neutral, "Running"}
}

// usageRow is a function's usage in one region, or in total.
type usageRow struct {
	Region perigee.Region
	usage.Counts
}

// GiBSeconds formats the memory use. A GiB has 16,384 pages.
func (r usageRow) GiBSeconds() string { return formatNumber(float64(r.PageMicros) / (16384 * 1e6)) }

// budgetRow is a budget that applies to a function.
type budgetRow struct {
	admin.BudgetState
	Used float64 // fraction of the amount
}

// Health classifies the spending with the thresholds of the alert rules.
func (b budgetRow) Health() health {
	switch {
	case b.Used > 0.99:
		return bad
	case b.Used > 0.8:
		return warning
	}
	return ""
}

func usageTab(v *visit, f *admin.FunctionStatus) page {
	ttl := 2 * v.refreshInterval()
	budgets := query[[]admin.BudgetState]{"budgets", "", ttl, func(ctx context.Context, c Cluster) ([]admin.BudgetState, error) { return c.Budgets(ctx) }}.start(v)
	u := query[admin.Usage]{"usage", f.Name, ttl, func(ctx context.Context, c Cluster) (admin.Usage, error) { return c.Usage(ctx, f.Name) }}.load(v)
	tab := struct {
		Usage   result[admin.Usage]
		Total   usageRow
		Regions []usageRow
		Budgets result[[]admin.BudgetState]
		Own     []budgetRow
	}{
		Usage:   u,
		Total:   usageRow{Counts: u.Value.Total},
		Budgets: budgets(),
	}
	byRegion := map[perigee.Region]usage.Counts{}
	for _, row := range u.Value.Rows {
		sum := byRegion[row.Region]
		sum.Plus(&row.Counts)
		byRegion[row.Region] = sum
	}
	for _, region := range slices.Sorted(maps.Keys(byRegion)) {
		tab.Regions = append(tab.Regions, usageRow{region, byRegion[region]})
	}
	for _, b := range tab.Budgets.Value {
		if amount := b.Terms.Amount.Float(); amount > 0 && (b.Budget == "function "+f.Name || b.Budget == "account "+f.Live.Manifest.Account) {
			tab.Own = append(tab.Own, budgetRow{b, b.Spent / amount})
		}
	}
	return page{Template: "function-usage", Title: "Usage", Commands: []string{"usage " + f.Name, "budget"}, Data: tab}
}
