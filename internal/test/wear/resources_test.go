//go:build linux && amd64

package wear

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/node/devcluster"
)

// resources are the columns of the test, summed over all nodes.
type resources struct {
	heapBytes, goroutines, descriptors, mappings, files, series int
}

// workGauges must return to zero after each run.
var workGauges = []string{
	"perigee_edgeproxy_inflight_requests",
	"perigee_edgeproxy_open_websockets",
	"perigee_edgeproxy_passing_connections",
	"perigee_egress_inflight_requests",
	"perigee_object_sockets",
	"perigee_runtime_computing_requests",
	"perigee_runtime_inflight_requests",
}

func (c *cluster) measure(t *testing.T) (r resources) {
	for _, m := range c.nodes {
		r.series += len(c.metrics(t, m))
		r.files += len(listFiles(string(m.Dir)))
	}

	runtime.GC()
	runtime.GC() // a sync.Pool keeps its contents for one cycle
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	r.heapBytes, r.goroutines = int(memory.HeapAlloc), runtime.NumGoroutine()

	descriptors, err := os.ReadDir("/proc/self/fd")
	must(t, err)
	mappings, err := os.ReadFile("/proc/self/maps")
	must(t, err)
	r.descriptors, r.mappings = len(descriptors), bytes.Count(mappings, []byte("\n"))
	return r
}

// checkGrowth names the resources that count operations have raised by more than they may keep, apart from noise.
func (r resources) checkGrowth(before resources, count int, keeps resources) error {
	var grown []string
	check := func(name string, growth, kept, noise int) {
		if growth > kept*count+noise {
			grown = append(grown, fmt.Sprintf("%d %s", growth, name))
		}
	}
	check("bytes of heap", r.heapBytes-before.heapBytes, keeps.heapBytes, 512<<10)
	check("goroutines", r.goroutines-before.goroutines, keeps.goroutines, 4+count/4)
	check("descriptors", r.descriptors-before.descriptors, keeps.descriptors, 2+count/4)
	check("memory mappings", r.mappings-before.mappings, keeps.mappings, 8+count/4)
	check("files", r.files-before.files, keeps.files, 2+count/4)
	check("metric series", r.series-before.series, keeps.series, 2+count/4)

	if len(grown) > 0 {
		return fmt.Errorf("%d operations left %s", count, strings.Join(grown, ", "))
	}
	return nil
}

func (c *cluster) checkZero(t *testing.T, gauges []string) error {
	for _, m := range c.nodes {
		metrics := c.metrics(t, m)
		for _, name := range gauges {
			value, ok := metrics[name]
			if !ok {
				t.Fatalf("%s has no metric %s", m.ID(), name)
			}
			if value != 0 {
				return fmt.Errorf("%s is %v on %s", name, value, m.ID())
			}
		}
	}
	return nil
}

// metrics returns a node's values by series.
func (c *cluster) metrics(t *testing.T, m *devcluster.Member) map[string]float64 {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DisableCompression: true}}
	resp, err := client.Get("http://" + c.metricsAddr[m.Dir] + "/metrics")
	must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	must(t, err)

	values := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "#") {
			end := strings.LastIndexByte(line, ' ')
			values[line[:end]], err = strconv.ParseFloat(strings.TrimSpace(line[end:]), 64)
			must(t, err)
		}
	}
	return values
}

// listFiles returns the files and directories below dir. It skips those that disappear in the meantime.
func listFiles(dir string) (paths []string) {
	fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		if err == nil {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

const heapSampleBytes = 64 << 10

// allocationSite is the top of a stack.
type allocationSite [12]uintptr

// liveHeapBySite estimates the bytes that survived the last garbage collection.
func liveHeapBySite() map[allocationSite]float64 {
	var records []runtime.MemProfileRecord
	n, ok := runtime.MemProfile(nil, false)
	for !ok {
		records = make([]runtime.MemProfileRecord, 2*n)
		n, ok = runtime.MemProfile(records, false)
	}

	sites := map[allocationSite]float64{}
	for _, r := range records[:n] {
		chanceOfSample := 1 - math.Exp(-float64(r.AllocBytes)/float64(r.AllocObjects)/heapSampleBytes)
		sites[allocationSite(r.Stack0[:])] += float64(r.InUseBytes()) / chanceOfSample
	}
	return sites
}

// describeHeapGrowth names the sites that have grown most.
func describeHeapGrowth(before map[allocationSite]float64) string {
	growth := liveHeapBySite()
	for site, size := range before {
		growth[site] -= size
	}
	sites := slices.SortedFunc(maps.Keys(growth), func(a, b allocationSite) int { return cmp.Compare(growth[b], growth[a]) })

	var out strings.Builder
	for _, site := range sites[:min(len(sites), 3)] {
		fmt.Fprintf(&out, "%+.0f KiB", growth[site]/1024)
		for _, pc := range site {
			name := runtime.FuncForPC(pc).Name()
			if name != "" && !strings.HasPrefix(name, "runtime.") && !strings.HasPrefix(name, "internal/") {
				fmt.Fprint(&out, " < ", name[strings.LastIndexByte(name, '/')+1:])
			}
		}
		out.WriteByte('\n')
	}
	return out.String()
}
