package dashboard

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	minChartSpan   = 5 * time.Minute // a chart omits the time before the cluster started, down to this length
	minRateSeconds = 5               // the rate of a shorter interval would be noise
	maxRegionLines = 6
)

// chart is a time series chart. static/charts.js draws its JSON encoding.
type chart struct {
	ID      string   `json:"-"`
	Title   string   `json:"-"`
	Summary string   `json:"-"` // the text alternative
	Unit    string   `json:"unit"`
	Times   []int64  `json:"times"`
	Series  []series `json:"series"`
	Marks   []mark   `json:"marks"`
}

// Empty reports whether the chart has no values.
func (c chart) Empty() bool {
	return !slices.ContainsFunc(c.Series, func(s series) bool {
		return slices.ContainsFunc(s.Values, func(v *float64) bool { return v != nil })
	})
}

type series struct {
	Label  string     `json:"label"`
	Color  string     `json:"-"`      // a CSS class
	Values []*float64 `json:"values"` // nil = no data, which is drawn as a gap
	Fill   bool       `json:"fill,omitempty"`
}

// mark is a change to the cluster on the time axis.
type mark struct {
	Time int64  `json:"time"`
	Text string `json:"text"`
}

// measure extracts a chart's value from the requests of an interval. It returns NaN if there is none.
type measure func(s *admin.TrafficStats, seconds float64) float64

func perSecond(count func(*admin.TrafficStats) uint64) measure {
	return func(s *admin.TrafficStats, seconds float64) float64 {
		if seconds < minRateSeconds {
			return math.NaN()
		}
		return float64(count(s)) / seconds
	}
}

// perRequest is for values such as latency, which an interval without requests does not have.
func perRequest(value func(*admin.TrafficStats) float64) measure {
	return func(s *admin.TrafficStats, _ float64) float64 {
		if s.Requests == 0 {
			return math.NaN()
		}
		return value(s)
	}
}

func requests(s *admin.TrafficStats) uint64 { return s.Requests }
func p95(s *admin.TrafficStats) float64     { return s.P95 }

func (t *trafficReport) newChart(id, title, unit string, changes []admin.Change) chart {
	c := chart{ID: id, Title: title, Unit: unit, Summary: title + ": no requests."}
	step := max(time.Duration(t.Step), time.Minute)
	for at := t.From; at.Before(t.To); at = at.Add(step) {
		if at.Add(step).After(t.since) || t.To.Sub(at) <= max(minChartSpan, 3*step) {
			c.Times = append(c.Times, at.Unix())
		}
	}
	for _, change := range changes {
		affectsTraffic := change.Function != "" || slices.Contains([]admin.Action{admin.ActionNodeJoin, admin.ActionNodeRemove, admin.ActionCachePurge, admin.ActionClusterRestore}, change.Action)
		if affectsTraffic && !change.Time.Before(t.From) {
			c.Marks = append(c.Marks, mark{change.Time.Unix(), change.Author() + " " + change.Description()})
		}
	}
	return c
}

// addSeries adds a line for rows that are grouped by time.
func (t *trafficReport) addSeries(c *chart, s series, rows []admin.TrafficRow, value measure) {
	byTime := map[int64]admin.TrafficStats{}
	for _, row := range rows {
		byTime[row.Time.Unix()] = row.TrafficStats
	}
	s.Values = make([]*float64, len(c.Times))
	for i, unix := range c.Times {
		start, stats := time.Unix(unix, 0), byTime[unix]
		seconds := min(time.Duration(t.Step), t.To.Sub(start)) - clustertime.Later(t.since, start).Sub(start)
		if x := value(&stats, seconds.Seconds()); !math.IsNaN(x) {
			s.Values[i] = new(math.Round(x*1000) / 1000)
		}
	}
	c.Series = append(c.Series, s)
}

// LatencyChart shows the percentiles of the table ByTime.
func (t *trafficReport) LatencyChart(changes []admin.Change) chart {
	c, rows := t.newChart("latency", "Latency", "ms", changes), t.tables[admin.ByTime]
	t.addSeries(&c, series{Label: "p50", Color: "c1"}, rows, perRequest(func(s *admin.TrafficStats) float64 { return s.P50 }))
	t.addSeries(&c, series{Label: "p95", Color: "c0", Fill: true}, rows, perRequest(p95))
	t.addSeries(&c, series{Label: "p99", Color: "c2"}, rows, perRequest(func(s *admin.TrafficStats) float64 { return s.P99 }))
	if t.Total.Requests > 0 {
		c.Summary = fmt.Sprintf("Latency: p50 %s, p95 %s, p99 %s.", formatMillis(t.Total.P50), formatMillis(t.Total.P95), formatMillis(t.Total.P99))
	}
	return c
}

// RequestsChart shows the rates of requests and errors in the table ByTime.
func (t *trafficReport) RequestsChart(changes []admin.Change) chart {
	c, rows := t.newChart("requests", "Requests and errors", "rate", changes), t.tables[admin.ByTime]
	t.addSeries(&c, series{Label: "all", Color: "c0", Fill: true}, rows, perSecond(requests))
	t.addSeries(&c, series{Label: "4xx", Color: "c3"}, rows, perSecond(func(s *admin.TrafficStats) uint64 { return s.Status4xx }))
	t.addSeries(&c, series{Label: "5xx", Color: "bad"}, rows, perSecond(func(s *admin.TrafficStats) uint64 { return s.Status5xx }))
	c.Summary = fmt.Sprintf("%s, of which %s failed with 5xx.", plural(t.Total.Requests, "request"), formatCount(t.Total.Status5xx))
	return c
}

// RegionCharts shows the traffic, errors and latency of the busiest entry regions, from the tables ByEntry and
// ByTime|ByEntry.
func (t *trafficReport) RegionCharts(changes []admin.Change) []chart {
	entries := slices.Clone(t.tables[admin.ByEntry])
	slices.SortStableFunc(entries, func(a, b admin.TrafficRow) int { return cmp.Compare(b.Requests, a.Requests) })
	suffix := " by entry region"
	if len(entries) > maxRegionLines {
		entries, suffix = entries[:maxRegionLines], fmt.Sprintf(", %d busiest regions", maxRegionLines)
	}
	slices.SortFunc(entries, func(a, b admin.TrafficRow) int { return cmp.Compare(a.Entry, b.Entry) }) // keeps the colors stable
	charts := []chart{
		t.newChart("region-requests", "Requests"+suffix, "rate", changes),
		t.newChart("region-errors", "5xx errors"+suffix, "percent", changes),
		t.newChart("region-latency", "p95 latency"+suffix, "ms", changes),
	}
	measures := []measure{perSecond(requests), perRequest(func(s *admin.TrafficStats) float64 { return 100 * s.ErrorRate() }), perRequest(p95)}
	for i, entry := range entries {
		rows := slices.DeleteFunc(slices.Clone(t.tables[admin.ByTime|admin.ByEntry]), func(r admin.TrafficRow) bool { return r.Entry != entry.Entry })
		for j := range charts {
			t.addSeries(&charts[j], series{Label: string(entry.Entry), Color: fmt.Sprint("c", i)}, rows, measures[j])
			charts[j].Summary = charts[j].Title + ". The table of regions has the totals."
		}
	}
	return charts
}
