//go:build linux

package life

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	growthTarget = 5 // percent
	// A soak has this many periods. The medians of the last period of each half are compared.
	soakPeriods      = 12
	samplesPerPeriod = 30
)

// gauges has the metrics that must not grow. The heap is only logged, to explain the memory.
var gauges = []struct{ name, metric string }{
	{"memory", "process_resident_memory_bytes"},
	{"goroutines", "go_goroutines"},
	{"descriptors", "process_open_fds"},
	{"heap", "go_memstats_heap_alloc_bytes"},
}

// resources has the gauges of each node, by name.
type resources map[perigee.NodeID]map[string]int64

func (r *run) soak() {
	var periods []resources
	for i := range soakPeriods {
		periods = append(periods, r.measureResources(*soakTime/soakPeriods))
		r.logf("period %d of %d: %v with %s", i+1, soakPeriods, periods[i], r.layout())
	}
	for id, middle := range periods[soakPeriods/2-1] {
		for _, g := range gauges[:len(gauges)-1] {
			growth := 100 * (float64(periods[soakPeriods-1][id][g.name])/float64(middle[g.name]) - 1)
			r.results.keepMax(g.name+"_growth_percent", growth)
			r.checkOnce("growing_resources", errorIf(growth > growthTarget, "the %s of %s grew by %.1f%%", g.name, id, growth))
		}
	}
}

// measureResources returns the medians of a period.
func (r *run) measureResources(d time.Duration) resources {
	pages := map[perigee.NodeID][]string{}
	for range samplesPerPeriod {
		r.sleep(d / samplesPerPeriod)
		for _, m := range r.fleet.members() {
			pages[m.ID] = append(pages[m.ID], r.scrape(m))
		}
	}
	medians := resources{}
	for id := range pages {
		medians[id] = map[string]int64{}
		for _, g := range gauges {
			values := make([]float64, samplesPerPeriod)
			for i, page := range pages[id] {
				_, rest, _ := strings.Cut(page, "\n"+g.metric+" ")
				_, err := fmt.Sscan(rest, &values[i])
				r.must(errorIf(err != nil, "%s lacks the metric %s", id, g.metric))
			}
			medians[id][g.name] = int64(stats.Median(values))
		}
	}
	return medians
}

func (r *run) scrape(m *machine) string {
	client := http.Client{Timeout: patience, Transport: &http.Transport{DialContext: m.Dial, DisableKeepAlives: true, DisableCompression: true}}
	resp, err := client.Get("http://127.0.0.1:9443/metrics")
	r.must(err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	r.must(err)
	return string(page)
}
