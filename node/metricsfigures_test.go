package node

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestMeasuresMetricSeriesCountAndOverhead(t *testing.T) {
	need.Benchmark(t)
	t.Run("series", measureMetricsSeries)
	t.Run("overhead", measureMetricsOverhead)
}

// measureMetricsSeries counts all series of a node with 500 functions, each of which has had every kind of response
// from ten regions.
func measureMetricsSeries(t *testing.T) {
	const functions = 500
	s := nodeWith(t, functions)
	s.open()
	s.run()
	for i := range functions {
		name := fmt.Sprint("f", i)
		ask(s.Handler(), http.MethodGet, "http://"+name+".localhost/", nil)
		for _, region := range perigee.BuiltinRegions().All()[:10] {
			for _, status := range []int{101, 200, 301, 404, 499, 500} {
				s.observeRequest(edgeproxy.RequestSummary{Function: name, Region: region.Code, Status: status, Started: time.Now()})
			}
		}
	}
	series := 0
	for line := range strings.Lines(ask(s.healthHandler(), http.MethodGet, "/metrics", nil).Body.String()) {
		if !strings.HasPrefix(line, "#") {
			series++
		}
	}
	if series < functions {
		t.Fatalf("only %d series", series)
	}
	fmt.Println("FIGURE metrics_series", series)
}

// measureMetricsOverhead compares the request rates of two gateways of one node, of which only one records requests.
// The guest does nothing but respond, so slower functions lose less.
func measureMetricsOverhead(t *testing.T) {
	const rounds = 30
	wrk := need.Tool(t, "wrk")
	s := newSingle(t)
	recording := s.proxy
	s.observeRequest, s.metricsRegistry = nil, prometheus.NewRegistry()
	if err := s.initGateway(); err != nil {
		t.Fatal(err)
	}
	with, without := httptest.NewServer(recording), httptest.NewServer(s.proxy)
	defer with.Close()
	defer without.Close()
	s.proxy = recording
	s.run()
	s.deploy(s.pack("hello", wasmtest.Answer("hello"), perigee.Policy{}))
	rate := func(server *httptest.Server) float64 {
		out, err := exec.Command(wrk, "-t1", "-c16", "-d1s", "-H", "Host: hello.localhost", server.URL).CombinedOutput()
		found := regexp.MustCompile(`Requests/sec: +([0-9.]+)`).FindSubmatch(out)
		if err != nil || found == nil || strings.Contains(string(out), "Non-2xx") {
			t.Fatalf("wrk: %v\n%s", err, out)
		}
		perSecond, _ := strconv.ParseFloat(string(found[1]), 64)
		return perSecond
	}
	poll.Until(t, "the function responds", func() bool {
		return ask(recording, http.MethodGet, "http://hello.localhost/", nil).Code == http.StatusOK
	})
	rate(with)
	rate(without)
	var ratios []float64
	for range rounds { // the order within a round cancels a drift in the machine's speed
		a, b, c, d := rate(with), rate(without), rate(without), rate(with)
		ratios = append(ratios, (a+d)/(b+c))
		t.Logf("requests per second: %.0f and %.0f with recording, %.0f and %.0f without", a, d, b, c)
	}
	fmt.Printf("FIGURE metrics_overhead_pct %.1f\n", 100*(1-stats.Median(ratios)))
}
