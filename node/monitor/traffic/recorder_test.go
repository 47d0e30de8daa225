package traffic

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestQuantilesAreWithinFivePercent(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, median := range []time.Duration{200 * time.Microsecond, 7 * time.Millisecond, 2 * time.Second} {
		var halves [2]stats
		var micros []float64
		for i := range 10_000 {
			d := time.Duration(float64(median) * math.Exp(random.NormFloat64()))
			halves[i%2].observe(&request{Status: 200, Duration: d})
			micros = append(micros, float64(d.Microseconds()))
		}
		slices.Sort(micros)
		encoded := decoder{rest: halves[1].encode(nil)}
		halves[0].mergeEncoded(encoded.bytes())
		for _, q := range []float64{.5, .95, .99} {
			if got, want := halves[0].quantile(q), micros[int(q*10_000)]; math.Abs(got/want-1) > 0.05 {
				t.Errorf("median %v, quantile %v: got %.0f µs, want %.0f µs", median, q, got, want)
			}
		}
	}
	var s stats
	if s.observe(&request{Status: 200, Duration: time.Hour}); s.summary().P50 != 3_600_000 {
		t.Errorf("one request of an hour: %+v", s.summary())
	}
}

func TestObserveDoesNotAllocate(t *testing.T) {
	r, s := NewRecorder(), request{Function: "shop", Method: "GET", Path: "/orders/7/items", Status: 200, Started: time.Now()}
	observe := func() {
		for range maxRecentRequests + batchSize*len(r.batches) {
			r.Observe(s)
		}
	}

	// The count covers the whole process. Other goroutines can only add to it, so one run without allocations is enough.
	poll.Until(t, "a run without allocations", func() bool { return testing.AllocsPerRun(1, observe) == 0 })
}

func BenchmarkObserve(b *testing.B) {
	r, s := NewRecorder(), request{Function: "shop", Method: "GET", Path: "/orders/7/items", Region: "fra", Revision: "0123456789ab", Status: 200, Started: time.Now()}
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			r.Observe(s)
		}
	})
}

// TestLiveRequestLogDeliversEachRequestOrCountsItAsDropped observes requests concurrently. Each must be delivered or counted
// as missed.
func TestLiveRequestLogDeliversEachRequestOrCountsItAsDropped(t *testing.T) {
	r, f := NewRecorder(), &follower{match: func(*request) bool { return true }}
	if _, err := r.search(f.match, 0, f); err != nil {
		t.Fatal(err)
	}
	var senders sync.WaitGroup
	for range 8 {
		senders.Go(func() {
			for range 1000 {
				r.Observe(request{Status: 200})
			}
		})
	}
	first, missedFirst := r.next(f)
	senders.Wait()
	rest, missed := r.next(f)
	if n := len(first) + len(rest) + int(missedFirst+missed); n != 8000 || len(rest) > maxQueuedPerFollower {
		t.Errorf("accounted for %d requests with %d queued, want 8000", n, len(rest))
	}
	for range maxFollowers - 1 {
		if _, err := r.search(f.match, 0, &follower{match: f.match}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := r.search(f.match, 0, &follower{}); err == nil {
		t.Error("too many followers were accepted")
	}
}

// TestNodeDeletesRecordedRequestsWhenNewResidencyExcludesIt checks that a node forgets requests, rather than only hiding them.
func TestNodeDeletesRecordedRequestsWhenNewResidencyExcludesIt(t *testing.T) {
	resident := func(where string) *perigee.Function {
		return &perigee.Function{Live: &perigee.Revision{Manifest: perigee.Manifest{Placement: perigee.Policy{Residency: []string{where}}}}}
	}
	d := &perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{"here": resident("eu"), "moved": resident("wdc")}}
	s := New(Config{Self: perigee.NodeClaims{ID: "fra-1", Region: "fra"}, Recorder: NewRecorder(), View: func() *perigee.View { return &perigee.View{Desired: d} }})
	for _, function := range []string{"here", "moved", "removed"} {
		s.observe(function, 200, 0)
		s.observe(function, 500, 0)
	}
	s.applyConfiguration(d)
	if kept := s.cfg.Recorder.recent.find(func(*request) bool { return true }); len(kept) != 2 || kept[0].Function != "here" || kept[1].Function != "here" {
		t.Errorf("kept %+v", kept)
	}
	if routes := s.cfg.Recorder.routes; len(routes) != 1 || routes["here"] == nil {
		t.Errorf("kept the routes %v", routes)
	}
}

func TestMetricSeriesAreBounded(t *testing.T) {
	r, registry := NewRecorder(), prometheus.NewPedanticRegistry()
	registry.MustRegister(r.Collector("fra"))
	gather := func() (series int, requests float64) {
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, family := range families {
			for _, m := range family.Metric {
				if series++; m.Histogram != nil {
					series += len(m.Histogram.Bucket) + 2 // with +Inf, the sum and the count
				} else if family.GetName() == "perigee_function_requests_total" {
					requests += m.Counter.GetValue()
				}
			}
		}
		return series, requests
	}
	for i := range 5000 {
		for _, status := range []int{101, 200, 499} {
			r.Observe(request{Function: fmt.Sprint("f", i), Status: status})
		}
	}
	if series, requests := gather(); series > 18*(maxLabeledFunctions+1) || requests != 15_000 {
		t.Errorf("5,000 functions: %d series count %v requests", series, requests)
	}
	r.totals.update(map[string]*perigee.Function{"new": {}})
	if series, _ := gather(); series != 16+18 {
		t.Errorf("got %d series, want those of the new function and of %s", series, labelOther)
	}
}

func TestPathFilterMatchesPrefixesAndWildcards(t *testing.T) {
	for _, c := range []struct {
		pattern, path string
		want          bool
	}{
		{"/api", "/api/orders", true},
		{"/api", "/v1/api", false},
		{"/api/*/orders", "/api/7/8/orders", true},
		{"/api/*/orders", "/api/7/orders/1", false},
		{"/a*a", "/a", false},
		{"*.png", "/img/a.png", true},
		{"*b*c*", "/cb", false},
		{"/café", "/caf%C3%A9/menu", true},
	} {
		f, err := NewFilter(admin.TailQuery{Path: c.pattern})
		if err != nil || f.matches(&request{Path: c.path}, "fra") != c.want {
			t.Errorf("%q with %q: want %v, error %v", c.pattern, c.path, c.want, err)
		}
	}
}

func TestRequestFilterWithInvalidParametersIsRejected(t *testing.T) {
	for _, query := range []string{"status=6xx", "status=99", "path=api", "path=/a%3Fb=1", "last=-1", "last=1001", "min_duration=-1s", "min_duration=5"} {
		params, _ := url.ParseQuery(query)
		if _, err := parseFilter(params); err == nil {
			t.Errorf("%s was accepted", query)
		}
	}
}

func FuzzFilter(f *testing.F) {
	f.Add("status=5xx&path=/a*b&method=get&last=3&from=2000-01-01T00:00:00Z&step=5m&group=3", "/a/b")
	f.Fuzz(func(t *testing.T, query, path string) {
		params, _ := url.ParseQuery(query)
		if filter, err := parseFilter(params); err == nil {
			filter.matches(&request{Path: path, Status: 500}, "fra")
		}
		if q, err := parseSelection(params, time.Now()); err == nil && (q.Step < 1 || q.From > q.To) {
			t.Errorf("accepted %+v", q)
		}
	})
}

func TestRequestLogReplacesControlCharacters(t *testing.T) {
	r := New(Config{}).describe(&request{Host: "a\x1b[2J", Failure: &edgeproxy.RequestFailure{Message: "b\r\n\u202e"}})
	if r.Host != "a·[2J" || r.Reason != "b···" {
		t.Errorf("got %q and %q", r.Host, r.Reason)
	}
}
