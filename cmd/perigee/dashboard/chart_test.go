package dashboard

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// TestChartShowsRequestsPerSecondWithGapsOnlyWhereDataIsMissing checks the partial first and last minutes, and the
// difference between no requests and no data.
func TestChartShowsRequestsPerSecondWithGapsOnlyWhereDataIsMissing(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	stats := admin.TrafficStats{Requests: 60, P95: 7}
	tr := &trafficReport{
		Traffic: &admin.Traffic{From: at(0), To: at(255), Step: perigee.Duration(time.Minute)}, since: at(90),
		tables: map[admin.Grouping][]admin.TrafficRow{admin.ByTime: {
			{Time: at(60), TrafficStats: stats}, {Time: at(180), TrafficStats: stats}, {Time: at(240), TrafficStats: stats},
		}},
	}
	latency := tr.LatencyChart([]admin.Change{{Time: at(100), KeyName: "ci", Action: admin.ActionRemove, Function: "shop"}, {Time: at(-1), Function: "shop"}, {Time: at(100), Action: admin.ActionKeyRename}})
	for want, value := range map[string]any{
		"[null,2,0,1,4]":                          tr.RequestsChart(nil).Series[0].Values,
		"[null,7,null,7,7]":                       latency.Series[1].Values,
		`[{"time":100,"text":"ci removed shop"}]`: latency.Marks,
		"2": tr.Rate(330),
	} {
		if got, _ := json.Marshal(value); string(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestMapShowsEveryRegion(t *testing.T) {
	all := perigee.BuiltinRegions().All()
	for n := range all {
		var regions []*region
		for _, info := range all[:n+1] {
			regions = append(regions, &region{RegionInfo: info, Located: true, Health: good})
		}
		regions[n].Health = bad
		for _, m := range drawMap(regions, nil).Markers {
			if m.X < 20 || m.X > mapWidth-20 || m.Y < 20 || m.Y > mapHeight-20 || (m.Health == bad && m.Label == nil) {
				t.Errorf("with %d regions, %s is at %v, %v with the label %v", n+1, m.Code, m.X, m.Y, m.Label)
			}
		}
	}
}

func TestCountsRatesAndDurationsAreRoundedForDisplay(t *testing.T) {
	for _, c := range [][2]string{
		{formatCount(999), "999"}, {formatCount(uint64(999_999)), "1.0M"}, {formatRate(0.001), "<0.01/s"}, {formatMillis(999.7), "1.0 s"},
		{formatPercent(0.9999), ">99%"}, {formatPercent(1), "100%"}, {formatBytes(1536), "1.5 KiB"}, {formatAgo(time.Now().Add(73 * time.Hour)), "in 3 days"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}
