package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/admin"
)

// trafficReport is the result of a traffic query, with its tables by grouping.
type trafficReport struct {
	*admin.Traffic
	tables map[admin.Grouping][]admin.TrafficRow
	since  time.Time // start of the period for which any node has data
}

// trafficQuery completes q with a period.
func (v *visit) trafficQuery(period timeRange, q admin.TrafficQuery) query[*trafficReport] {
	return query[*trafficReport]{"traffic", fmt.Sprint(period.Name, q), v.refreshInterval(), func(ctx context.Context, c Cluster) (*trafficReport, error) {
		q.From, q.Step = time.Now().Add(-period.Length), period.Step
		response, err := c.Traffic(ctx, q)
		if err != nil {
			return nil, err
		}
		t := &trafficReport{Traffic: response, tables: map[admin.Grouping][]admin.TrafficRow{}, since: response.To}
		for i, table := range response.Tables[:min(len(response.Tables), len(q.Groups))] {
			t.tables[q.Groups[i]] = table
		}
		for _, n := range response.Nodes {
			if n.Missing == "" && n.Since.Before(t.since) {
				t.since = n.Since
			}
		}
		t.since = clustertime.Later(t.since, t.From)
		return t, nil
	}}
}

// Rate converts a number of requests to requests per second. The time before the cluster started does not count.
func (t *trafficReport) Rate(requests uint64) float64 {
	return float64(requests) / max(1, t.To.Sub(t.since).Seconds())
}

// region is a region that has nodes.
type region struct {
	perigee.RegionInfo
	Located   bool // the catalogue has its coordinates
	Up, Nodes int
	Health    health
}

// regions lists the regions that have nodes, from west to east.
func (v *visit) regions() []*region {
	var list []*region
	byCode := map[perigee.Region]*region{}
	for _, n := range v.Nodes {
		r := byCode[n.Region]
		if r == nil {
			r = &region{}
			r.RegionInfo, r.Located = v.catalogue.Lookup(n.Region)
			r.Code, r.City = n.Region, n.City
			byCode[n.Region], list = r, append(list, r)
		}
		r.Nodes++
		if n.Up() {
			r.Up++
		}
		r.Health = cmp.Or(r.Health, good)
		if n.State != perigee.NodeAlive {
			r.Health = warning
		}
	}
	for _, r := range list {
		if r.Up == 0 {
			r.Health = bad
		}
	}
	slices.SortStableFunc(list, func(a, b *region) int { return cmp.Compare(a.Point.Lon, b.Point.Lon) })
	return list
}

// route is the traffic that entered in one region and ran in another, or in the same.
type route struct {
	admin.TrafficStats
	From, To perigee.Region // To is "" for requests that did not run
	Share    float64        // this route's share of the requests that entered in From
	Usual    float64        // p95 over the page's period; 0 = unknown
}

// Slower reports whether the latency is clearly above the usual one.
func (r route) Slower() bool { return r.Usual > 0 && r.P95 > 1.5*r.Usual && r.P95 > r.Usual+5 }

// Heat returns the step of the color scale for the route's latency.
func (r route) Heat() int {
	step, _ := slices.BinarySearch([]float64{25, 100, 250, 1000}, r.P95)
	return step
}

// geography shows where requests enter and where they run, as a map and as a table.
type geography struct {
	Traffic  result[*trafficReport]
	Period   timeRange
	Function string // "" = all
	Regions  []*region
	Map      worldMap
	Columns  []perigee.Region // execution regions; nil if there are too many for a matrix
	Rows     []entryRow
}

// entryRow is the traffic that entered in one region.
type entryRow struct {
	*region
	admin.TrafficStats
	Unknown bool    // none of the region's nodes has reported its traffic
	Routes  []route // in the order of the columns, or without columns the busiest first
	Others  int     // routes beyond maxRoutesInRow
}

const (
	maxColumns     = 5
	maxRoutesInRow = 3
	byRoute        = admin.ByEntry | admin.ByRegion
)

// geography arranges the tables ByEntry and byRoute of t. usual is the traffic to compare with, or nil.
func (v *visit) geography(t result[*trafficReport], period timeRange, usual *trafficReport) geography {
	regions := v.regions()
	g := geography{Traffic: t, Period: period, Regions: regions}
	var routes []route
	if t.OK {
		routes = routesOf(t.Value, usual)
		for _, r := range routes {
			if !slices.Contains(g.Columns, r.To) {
				g.Columns = append(g.Columns, r.To)
			}
		}
		position := func(code perigee.Region) uint { // -1 becomes the last position
			return uint(slices.IndexFunc(regions, func(r *region) bool { return r.Code == code }))
		}
		slices.SortFunc(g.Columns, func(a, b perigee.Region) int { return cmp.Or(cmp.Compare(position(a), position(b)), cmp.Compare(b, a)) })
		if len(g.Columns) > maxColumns && g.Columns[maxColumns] != "" { // the last column, for requests that did not run, is extra
			g.Columns = nil
		}
		for _, r := range regions {
			g.Rows = append(g.Rows, newEntryRow(r, t.Value, routes, g.Columns))
		}
		if g.Columns == nil { // a long list starts with the regions that need attention
			slices.SortStableFunc(g.Rows, func(a, b entryRow) int {
				return cmp.Or(cmp.Compare(b.Health.rank(), a.Health.rank()), cmp.Compare(b.P95, a.P95))
			})
		}
	}
	g.Map = drawMap(regions, routes)
	return g
}

func routesOf(t, usual *trafficReport) (routes []route) {
	entered := map[perigee.Region]uint64{}
	for _, row := range t.tables[byRoute] {
		entered[row.Entry] += row.Requests
	}
	usualP95 := map[[2]perigee.Region]float64{}
	if usual != nil {
		for _, row := range usual.tables[byRoute] {
			usualP95[[2]perigee.Region{row.Entry, row.Region}] = row.P95
		}
	}
	for _, row := range t.tables[byRoute] {
		routes = append(routes, route{
			TrafficStats: row.TrafficStats,
			From:         row.Entry,
			To:           row.Region,
			Share:        float64(row.Requests) / float64(max(1, entered[row.Entry])),
			Usual:        usualP95[[2]perigee.Region{row.Entry, row.Region}],
		})
	}
	return routes
}

func newEntryRow(r *region, t *trafficReport, routes []route, columns []perigee.Region) entryRow {
	row := entryRow{region: r, Routes: make([]route, len(columns))}
	for _, total := range t.tables[admin.ByEntry] {
		if total.Entry == r.Code {
			row.TrafficStats = total.TrafficStats
		}
	}
	row.Unknown = row.Requests == 0 && !slices.ContainsFunc(t.Nodes, func(n admin.TrafficNode) bool { return n.Region == r.Code && n.Missing == "" })
	for _, route := range routes {
		if route.From == r.Code && columns != nil {
			row.Routes[slices.Index(columns, route.To)] = route
		} else if route.From == r.Code {
			row.Routes = append(row.Routes, route)
		}
	}
	if columns == nil {
		slices.SortStableFunc(row.Routes, func(a, b route) int { return cmp.Compare(b.Requests, a.Requests) })
		row.Others = max(0, len(row.Routes)-maxRoutesInRow)
		row.Routes = row.Routes[:len(row.Routes)-row.Others]
	}
	return row
}
