package traffic

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

// testCluster connects Services without a network.
type testCluster struct {
	members  []gossip.Member
	services map[perigee.NodeID]*Service
	desired  *perigee.Desired
	asked    atomic.Int64 // requests between nodes
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func newTestCluster() *testCluster {
	return &testCluster{services: map[perigee.NodeID]*Service{}, desired: &perigee.Desired{Regions: perigee.BuiltinRegions()}}
}

// start runs the Service of a node until stop is called. The node's region is its name up to the hyphen.
func (c *testCluster) start(t testing.TB, id perigee.NodeID, dir string, upgrading func() bool) (s *Service, stop func()) {
	region, _, _ := strings.Cut(string(id), "-")
	self := perigee.NodeClaims{ID: id, Region: perigee.Region(region)}
	if c.services[id] == nil {
		c.members = append(c.members, gossip.Member{Peer: &perigee.Peer{NodeClaims: self, State: perigee.NodeAlive}})
	}
	s = New(Config{
		Self: self, Recorder: NewRecorder(), Dir: dir, Upgrading: upgrading, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		View: func() *perigee.View { return &perigee.View{Desired: c.desired} }, Members: func() []gossip.Member { return c.members },
		KeyOf: func(*http.Request) perigee.KeyID { return "" }, Control: c.transport,
	})
	c.services[id] = s
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return s, stop
}

// transport reaches a node. A member without a Service runs an earlier release.
func (c *testCluster) transport(id perigee.NodeID) http.RoundTripper {
	return transportFunc(func(r *http.Request) (*http.Response, error) {
		c.asked.Add(1)
		w := httptest.NewRecorder()
		switch s := c.services[id]; {
		case s == nil:
			http.NotFound(w, r)
		case r.URL.Path == "/symptoms":
			symptomsMethod.Handler(s.serveNodeSymptoms).ServeHTTP(w, peercall.WithPeer(r, perigee.NodeClaims{}))
		default:
			s.serveNodeTraffic(w, r)
		}
		return w.Result(), nil
	})
}

func (s *Service) client() *admin.Client {
	return admin.NewClient(transportFunc(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		s.ServeTraffic(w, r)
		return w.Result(), nil
	}), "test")
}

func (s *Service) observe(function string, status int, d time.Duration) {
	s.cfg.Recorder.Observe(request{Function: function, Status: status, Outcome: reqctx.OutcomeOf(reqctx.OutcomeFacts{Status: status}), Started: time.Now().Add(-d), Duration: d, Region: "ams", Revision: "0123456789ab"})
}

func mustQuery(t testing.TB, s *Service, q admin.TrafficQuery) *admin.Traffic {
	t.Helper()
	report, err := s.client().Traffic(context.Background(), q)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func never() bool { return false }

func TestQueryMergesStatisticsOfAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster()
		fra, _ := c.start(t, "fra-1", t.TempDir(), never)
		syd, _ := c.start(t, "syd-1", t.TempDir(), never)
		start := time.Now()
		time.Sleep(30 * time.Second)
		for range 10 {
			for range 9 {
				fra.observe("shop", 200, time.Millisecond)
			}
			syd.observe("shop", 503, 300*time.Millisecond)
			time.Sleep(time.Minute)
		}
		syd.observe("blog", 200, time.Millisecond)

		q := admin.TrafficQuery{Step: 5 * time.Minute, Groups: []admin.Grouping{admin.ByTime, admin.ByFunction | admin.ByEntry, admin.ByNode | admin.ByRevision}}
		report := mustQuery(t, fra, q)
		var got []string
		for _, r := range report.Tables[0] {
			got = append(got, fmt.Sprint(r.Time.Sub(start), " ", r.Requests))
		}
		for _, r := range append(report.Tables[1], report.Tables[2]...) {
			got = append(got, fmt.Sprintf("%s%s/%s%s %d", r.Function, r.Node, r.Entry, r.Revision, r.Requests))
		}
		if want := "0s 50, 5m0s 50, 10m0s 1, blog/syd 1, shop/fra 90, shop/syd 10, fra-1/0123456789ab 90, syd-1/0123456789ab 11"; strings.Join(got, ", ") != want {
			t.Errorf("got %s, want %s", strings.Join(got, ", "), want)
		}
		if s := report.Total; s.Status5xx != 10 || s.P50 > 1.1 || s.P95 < 270 || s.Max != 300 || !report.To.Equal(time.Now()) {
			t.Errorf("total: %+v until %v", s, report.To)
		}

		before := c.asked.Load()
		syd.observe("blog", 200, time.Millisecond)
		if n, asked := mustQuery(t, fra, q).Total.Requests, c.asked.Load()-before; n != 102 || asked != 1 {
			t.Errorf("a repeated query found %d requests with %d calls, want 102 with 1", n, asked)
		}
		for want, q := range map[uint64]admin.TrafficQuery{
			2: {Function: "blog"}, 90: {Node: "fra-1"}, 20: {From: start.Add(time.Minute), To: start.Add(150 * time.Second)},
		} {
			if got := mustQuery(t, syd, q).Total.Requests; got != want {
				t.Errorf("%+v: got %d requests, want %d", q, got, want)
			}
		}

		delete(c.services, "syd-1")
		report = mustQuery(t, fra, q)
		if missing := report.Missing(); report.Total.Requests != 90 || len(missing) != 1 || !strings.Contains(missing[0].Missing, "version") {
			t.Errorf("with an old node: %d requests, missing %+v", report.Total.Requests, missing)
		}
	})
}

// TestRequestsAreCountedOnceAcrossUpgrade lets two processes share a directory. Each request must be counted once, and
// expire after a day.
func TestRequestsAreCountedOnceAcrossUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := newTestCluster(), t.TempDir()
		day := func(s *Service) uint64 {
			return mustQuery(t, s, admin.TrafficQuery{From: time.Now().Add(-48 * time.Hour)}).Total.Requests
		}
		old, stopOld := c.start(t, "fra-1", dir, never)
		old.observe("shop", 200, 0)
		time.Sleep(90 * time.Second)
		old.observe("shop", 200, 0)

		var upgrading atomic.Bool
		upgrading.Store(true)
		next, stopNext := c.start(t, "fra-1", dir, upgrading.Load)
		next.observe("shop", 200, 0)
		if n := day(next); n != 2 {
			t.Errorf("during the upgrade: %d requests, want the saved one and the new one", n)
		}
		time.Sleep(time.Minute)
		old.observe("shop", 200, 0)
		stopOld()
		upgrading.Store(false)
		time.Sleep(2 * time.Second)
		if n := day(next); n != 4 {
			t.Errorf("after the upgrade: %d requests, want 4", n)
		}
		stopNext()

		names, _ := filepath.Glob(filepath.Join(dir, "*"))
		for _, name := range names { // as after a power failure
			content, err := os.ReadFile(name)
			if err := errors.Join(err, os.WriteFile(name, append(content, 5, 1, 2, 3, 4, 5, 0, 0, 0, 0, 9), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(23 * time.Hour)
		last, _ := c.start(t, "fra-1", dir, never)
		if n := day(last); n != 4 {
			t.Errorf("after a restart: %d requests, want 4", n)
		}
		time.Sleep(2 * time.Hour)
		if names, _ := filepath.Glob(filepath.Join(dir, "*")); day(last) != 0 || len(names) > 0 {
			t.Errorf("after a day: %d requests and the files %v", day(last), names)
		}
	})
}

func TestRequestsAreCountedWhenDirectoryIsUnwritable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestCluster().start(t, "fra-1", filepath.Join(t.TempDir(), "missing", "traffic"), never)
		s.observe("shop", 200, 0)
		time.Sleep(2 * time.Minute)
		if n := mustQuery(t, s, admin.TrafficQuery{}).Total.Requests; n != 1 {
			t.Errorf("got %d requests, want 1", n)
		}
	})
}

func TestHistoryAndQuerySizesAreBounded(t *testing.T) {
	r, now := NewRecorder(), minuteOf(time.Now())
	minute := table{}
	for i := range 1000 {
		minute.at(key{function: fmt.Sprint("f", i)})[status2xx]++
	}
	data := encodeMinute(minute)
	r.history.maxBytes = 60 * (len(data) + blockOverhead)
	for i := range int64(100) {
		r.history.addLocked(block{now - 100 + i, data})
	}
	all := func(string) bool { return true }
	result, since, err := r.query(&selection{To: now, Step: 1, Groups: []admin.Grouping{admin.ByTime}}, all)
	if err != nil || since != now-60 || result.size() != 60 {
		t.Errorf("got %d minutes since %d minutes ago and error %v, want the last 60", result.size(), now-since, err)
	}
	if _, _, err := r.query(&selection{To: now, Step: 1, Groups: []admin.Grouping{admin.ByTime | admin.ByFunction}}, all); !errors.Is(err, errTooManyRows) {
		t.Errorf("60,000 rows: got error %v", err)
	}
}

func TestStatisticsQueryWithInvalidRangeStepOrGroupIsRejected(t *testing.T) {
	for _, query := range []string{"step=90s", "step=-1m", "from=yesterday", "from=2999-01-01T00:00:00Z", "group=64", "group=x", strings.Repeat("group=1&", 9)} {
		params, _ := url.ParseQuery(query)
		if _, err := parseSelection(params, time.Now()); err == nil {
			t.Errorf("%s was accepted", query)
		}
	}
}

func FuzzDecode(f *testing.F) {
	sample := table{key{function: "shop", region: "fra", revision: "ab"}: {status2xx: 1, firstBucket: 1}}
	f.Add(tables{sample}.encode(nil))
	f.Add(encodeMinute(sample))
	f.Fuzz(func(t *testing.T, data []byte) {
		groups := []admin.Grouping{allDimensions}
		result := newTables(1)
		_ = result.mergeEncoded(data, groups, perigee.NodeClaims{}, interner{})
		block{data: data}.addTo(result, &selection{Step: 1, Groups: groups}, func(string) bool { return true }, interner{})
		result[0].rows(allDimensions)
		if _, size := decodeRecords(data); size > len(data) {
			t.Errorf("decoded %d of %d bytes", size, len(data))
		}
	})
}

// BenchmarkOverview measures the CPU time of all nodes together for a dashboard's query, if each of 50 nodes receives
// requests for each of 500 functions in every minute. The first query of a minute finds nothing in the cache.
func BenchmarkOverview(b *testing.B) {
	c := newTestCluster()
	var s *Service
	for i := range 50 {
		s, _ = c.start(b, perigee.NodeID(fmt.Sprintf("r%d-%d", i%10, i)), b.TempDir(), never)
		r := s.cfg.Recorder
		for j := range 500 * 7 {
			s.observe(fmt.Sprint("function", j%500), 200, time.Duration(j)*20*time.Microsecond)
		}
		r.flush()
		r.history.mu.Lock()
		r.mu.Lock()
		for minute, open := range r.openMinutes {
			for ago, data := int64(1), encodeMinute(open); ago <= 60; ago++ {
				r.history.addLocked(block{minute - ago, data})
			}
		}
		r.mu.Unlock()
		r.history.mu.Unlock()
	}
	q := admin.TrafficQuery{Groups: []admin.Grouping{admin.ByTime, admin.ByFunction, admin.ByEntry | admin.ByRegion}}
	b.Run("first", func(b *testing.B) {
		for b.Loop() {
			s.cache.clear()
			mustQuery(b, s, q)
		}
	})
	b.Run("repeated", func(b *testing.B) {
		for b.Loop() {
			mustQuery(b, s, q)
		}
	})
}

func TestCorruptEntryInStatisticsFileIsSkipped(t *testing.T) {
	disk := newFiles(t.TempDir())
	if err := errors.Join(disk.save(block{1, []byte("first")}), disk.save(block{2, []byte("second")})); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(filepath.Join(disk.dir, "0-"+disk.writer+fileSuffix))
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)-5] ^= 1
	if blocks, _ := decodeRecords(content); len(blocks) != 1 || string(blocks[0].data) != "first" {
		t.Errorf("got %v, want only the first block", blocks)
	}
}
