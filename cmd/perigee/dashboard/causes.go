package dashboard

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
)

const (
	sampledFailures = 500 // latest requests of each kind of failure in which causes are looked for
	maxCauses       = 5
	maxCauseRoutes  = 5
)

// causeList has the most frequent reasons why a function's requests failed or were refused.
type causeList struct {
	Sample result[[]*admin.Request]
	Rows   []causeRow
	Total  int // requests in the period that the counts refer to
	Others int // causes that are not listed
}

type causeRow struct {
	traffic.Cause
	Since time.Time     // when the cause first occurred; zero = unknown
	After *admin.Change // the function's last change before Since; nil = none
}

// failuresQuery asks for refusals separately, so that a flood of them does not displace the exceptions.
func (v *visit) failuresQuery(f *admin.FunctionStatus) query[[]*admin.Request] {
	node := v.nodeInsideResidency(f.Function)
	return query[[]*admin.Request]{"failures", f.Name, v.refreshInterval(), func(ctx context.Context, _ Cluster) (sample []*admin.Request, err error) {
		seen := map[string]bool{}
		collect := func(e admin.TailEvent) error {
			if r := e.Request; r != nil && !seen[r.ID] {
				seen[r.ID], sample = true, append(sample, r)
			}
			return nil
		}
		err = v.server.callNode(ctx, node, func(c Cluster) error {
			for _, status := range [][]string{{"5xx", "exception"}, {"refused"}} {
				if err := c.Tail(ctx, admin.TailQuery{Function: f.Name, Status: status, Last: sampledFailures, Search: lastDay()}, collect); err != nil {
					return err
				}
			}
			return nil
		})
		return sample, err
	}}
}

// lastDay is the period for which there are statistics.
func lastDay() admin.Search { return admin.Search{Since: time.Now().Add(-24 * time.Hour)} }

// newCauseList groups the failures since a time. t has the table ByTime and may be nil. changes are newest first.
func newCauseList(sample result[[]*admin.Request], from time.Time, t *trafficReport, changes []admin.Change) causeList {
	requests := slices.DeleteFunc(slices.Clone(sample.Value), func(r *admin.Request) bool { return r.Time.Before(from) })
	causes := traffic.Causes(requests)
	l := causeList{Sample: sample, Others: max(0, len(causes)-maxCauses)}
	var oldestError time.Time
	for _, c := range causes {
		l.Total += c.Count
		if c.Latest.Status >= 500 && (oldestError.IsZero() || c.First.Before(oldestError)) {
			oldestError = c.First
		}
	}
	// Gateways keep only the latest failures. If the errors began before those, only the statistics tell when, and they
	// speak for the most frequent cause.
	start, end := t.errorOnset()
	truncated := !end.IsZero() && end.Before(oldestError)
	mainError := slices.IndexFunc(causes, func(c traffic.Cause) bool { return c.Latest.Status >= 500 })
	for i, c := range causes[:len(causes)-l.Others] {
		row, before := causeRow{Cause: c, Since: c.First}, c.First
		switch {
		case truncated && i == mainError:
			row.Since, before = start, end
		case truncated, c.Count >= sampledFailures:
			row.Since, before = time.Time{}, time.Time{}
		}
		if at := slices.IndexFunc(changes, func(change admin.Change) bool { return change.Key != "" && change.Time.Before(before) }); at >= 0 {
			row.After = &changes[at]
		}
		l.Rows = append(l.Rows, row)
	}
	return l
}

// errorOnset returns the first interval of the latest series of intervals with many errors, or zeros if there is none.
func (t *trafficReport) errorOnset() (start, end time.Time) {
	if t == nil {
		return start, end
	}
	for _, row := range slices.Backward(t.tables[admin.ByTime]) {
		if errorHealth(row.ErrorRate()) != good {
			start, end = row.Time, row.Time.Add(time.Duration(t.Step))
		} else if !start.IsZero() {
			break
		}
	}
	return start, end
}

// routeCount is the share of a route in a cause. The name "" stands for all that are not listed.
type routeCount struct {
	Name  string
	Count int
}

// RouteCounts lists the routes of a cause, the most frequent first, or nothing if it has only one.
func (r causeRow) RouteCounts() (counts []routeCount) {
	if len(r.Routes) < 2 {
		return nil
	}

	names := slices.SortedFunc(maps.Keys(r.Routes), func(a, b string) int { return cmp.Or(cmp.Compare(r.Routes[b], r.Routes[a]), cmp.Compare(a, b)) })
	others := r.Count
	for _, name := range names[:min(len(names), maxCauseRoutes)] {
		counts = append(counts, routeCount{name, r.Routes[name]})
		others -= r.Routes[name]
	}
	if others > 0 {
		counts = append(counts, routeCount{"", others})
	}
	return counts
}

// Badge names the kind of failure.
func (r causeRow) Badge() badge {
	text := "Response"
	if r.Latest.Exception {
		text = "Exception"
	} else if r.Latest.Refused {
		text = "Refused"
	}
	return badge{statusHealth(r.Latest.Status), text}
}
