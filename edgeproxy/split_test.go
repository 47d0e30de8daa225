package edgeproxy

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const candidateRev perigee.RevisionID = "cccccccccccc"

// setSplit gives the function a running split. Every node has the candidate.
func (w *world) setSplit(settings perigee.SplitSettings) {
	for id := range w.view.Load().Observed.Nodes {
		w.changeNode(id, func(p *perigee.Peer) {
			p.Revisions = map[perigee.RevisionID]perigee.Warmth{testRev: perigee.Warm, candidateRev: perigee.Warm}
		})
	}
	v := w.view.Load()
	fn := *v.Desired.Functions["hello"]
	fn.History = []perigee.RevisionID{candidateRev, testRev}
	fn.Split = &perigee.Split{SplitSettings: settings, Candidate: &perigee.Revision{ID: candidateRev, Manifest: fn.Live.Manifest}}
	w.set(v.Observed.Nodes, &fn)
}

// revisionLocal responds with the ID of the revision that ran, followed by the request body.
type revisionLocal struct {
	before func(perigee.RevisionID) error // may be nil

	mu     sync.Mutex
	counts perigee.SplitCounts // the counts that the gateway reported
}

func (l *revisionLocal) Invoke(_ context.Context, _ *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) (Result, error) {
	if l.before != nil {
		if err := l.before(rev); err != nil {
			return Result{}, err
		}
	}
	body, err := io.ReadAll(r.Body)
	w.Header().Set("Cache-Control", "max-age=60")
	fmt.Fprintf(w, "%s%s", rev, body)
	return Result{Start: StartWarm}, err
}

func (*revisionLocal) Load(perigee.RevisionID) perigee.Load { return perigee.Load{Slots: 8} }

func splitProxy(t testing.TB, w *world, self string, l *revisionLocal) *Proxy {
	return newProxy(t, w, self, l, newHops(), func(cfg *Config) {
		cfg.Logger = slog.New(slog.DiscardHandler)
		cfg.Split = func(v *perigee.View, fn *perigee.Function) *placement.Split {
			return placement.NewRollouts(v).SplitOf(fn, placement.Plan{Replicas: []perigee.NodeID{"fra-1"}})
		}
		cfg.CountSplit = func(_ *placement.Split, _ string, toCandidate, failed bool) {
			l.mu.Lock()
			defer l.mu.Unlock()
			side := &l.counts.Live
			if toCandidate {
				side = &l.counts.Candidate
			}
			if side.Requests++; failed {
				side.Errors++
			}
		}
	})
}

// getsCandidate sends a request from an address, with the given header names and values.
func getsCandidate(p *Proxy, address string, header ...string) bool {
	r := request("GET", "/", nil)
	r.RemoteAddr = address
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	rec, _ := send(p, r)
	return rec.Body.String() == string(candidateRev)
}

// clientAddress returns consecutive addresses, which are the hardest input for the hash.
func clientAddress(i int) string { return fmt.Sprintf("10.%d.%d.%d:4000", i>>16, i>>8&255, i&255) }

// TestMeasuresDeviationFromRequestedTrafficSplit prints the largest deviation from the requested share, in percentage
// points.
func TestMeasuresDeviationFromRequestedTrafficSplit(t *testing.T) {
	if os.Getenv("PERIGEE_FIGURES") == "" {
		t.Skip("benchmark: see `make bench-help`")
	}
	const clients = 100_000
	w, worst := newWorld("fra-1"), 0.0
	p := splitProxy(t, w, "fra-1", &revisionLocal{})
	for _, percent := range []float64{1, 10, 25, 50, 90} {
		w.setSplit(perigee.SplitSettings{Percent: percent})
		n := 0
		for i := range clients {
			if getsCandidate(p, clientAddress(i)) {
				n++
			}
		}
		worst = max(worst, math.Abs(100*float64(n)/clients-percent))
	}
	fmt.Printf("FIGURE split_error_pct %.3f\n", worst)
}

func TestTrafficSplitIsStickyPerClient(t *testing.T) {
	const clients = 1000
	w := newWorld("fra-1", "wdc-1")
	fra, wdc := splitProxy(t, w, "fra-1", &revisionLocal{}), splitProxy(t, w, "wdc-1", &revisionLocal{})
	var had [clients]bool
	for _, percent := range []float64{0, 10, 50, 100} {
		w.setSplit(perigee.SplitSettings{Percent: percent})
		n := 0
		for i := range clients {
			got := getsCandidate(fra, clientAddress(i))
			if got != getsCandidate(wdc, clientAddress(i)) || (had[i] && !got) {
				t.Fatalf("at %v%%, client %d changed its revision", percent, i)
			}
			if had[i] = got; got {
				n++
			}
		}
		if share := 100 * float64(n) / clients; math.Abs(share-percent) > min(4, percent, 100-percent) {
			t.Errorf("%v%% of clients got the candidate, want %v%%", share, percent)
		}
	}
	w.setSplit(perigee.SplitSettings{Percent: 100, Regions: []string{"eu"}})
	equal(t, "candidate inside the regions", getsCandidate(fra, clientAddress(1)), true)
	equal(t, "candidate outside the regions", getsCandidate(wdc, clientAddress(1)), false)
}

func TestClientsWithSameSplitKeyGetSameRevision(t *testing.T) {
	w := newWorld("fra-1")
	p := splitProxy(t, w, "fra-1", &revisionLocal{})
	for _, c := range []struct {
		name, key string
		send      func(i int) bool
		varies    bool
	}{
		{"addresses in one /64", "", func(i int) bool { return getsCandidate(p, fmt.Sprintf("[2001:db8::%x]:1", i)) }, false},
		{"untrusted X-Forwarded-For", "", func(i int) bool {
			return getsCandidate(p, clientAddress(1), "X-Forwarded-For", fmt.Sprint("192.0.2.", i))
		}, false},
		{"one cookie", "cookie:id", func(i int) bool { return getsCandidate(p, clientAddress(i), "Cookie", fmt.Sprintf("a=%d; id=7", i)) }, false},
		{"many cookies", "cookie:id", func(i int) bool { return getsCandidate(p, clientAddress(1), "Cookie", fmt.Sprint("id=", i)) }, true},
		{"one header", "header:x-user", func(i int) bool { return getsCandidate(p, clientAddress(i), "X-User", "7") }, false},
		{"missing header", "header:x-user", func(i int) bool { return getsCandidate(p, clientAddress(i)) }, true},
		{"no address", "", func(int) bool { return getsCandidate(p, "") }, true},
	} {
		w.setSplit(perigee.SplitSettings{Percent: 50, Key: c.key})
		seen := map[bool]bool{}
		for i := range 60 {
			seen[c.send(i)] = true
		}
		equal(t, c.name+": both revisions respond", len(seen) == 2, c.varies)
	}
}

func TestTrafficSplitCachesRevisionsSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, release := newWorld("fra-1"), make(chan struct{})
		w.change(func(m *perigee.Manifest) { m.Cache.Enabled = true })
		w.setSplit(perigee.SplitSettings{Percent: 50, Key: "header:User"})
		local := &revisionLocal{before: func(perigee.RevisionID) error { <-release; return nil }}
		p := splitProxy(t, w, "fra-1", local)
		split := p.splitOf(w.view.Load(), w.view.Load().Desired.Functions["hello"])
		users := strings.Split("abcdefghijklmnop", "")
		want := func(user string) string {
			if split.Selects(user) {
				return string(candidateRev)
			}
			return string(testRev)
		}
		var collapsed []*waiting
		for _, user := range users {
			collapsed = append(collapsed, start(p, "/", "User", user))
		}
		synctest.Wait()
		close(release)
		for i, user := range users {
			equal(t, "collapsed response", collapsed[i].body(), want(user))
			equal(t, "cached response", fetched(p, "GET", "/", "User", user).Body.String(), want(user))
		}
		one := perigee.RequestCounts{Requests: 1}
		equal(t, "runs", local.counts, perigee.SplitCounts{Live: one, Candidate: one})

		fetched(p, "POST", "/", "User", "a")
		time.Sleep(time.Second)
		for _, user := range users {
			fetched(p, "GET", "/", "User", user)
		}
		equal(t, "runs after a POST invalidated both revisions", local.counts.Live.Requests+local.counts.Candidate.Requests, 5)
	})
}

func TestSplitCountsRequestsAndErrorsPerRevision(t *testing.T) {
	for _, c := range []struct {
		name    string
		err     error // the candidate's error
		trigger bool
		status  int
		counts  perigee.SplitCounts
	}{
		{"crash", &GuestError{Kind: FaultTrap}, false, 502, perigee.SplitCounts{Candidate: perigee.RequestCounts{Requests: 1, Errors: 1}}},
		{"overload", &perigee.HopError{Code: perigee.RefusedOverloaded}, false, 503, perigee.SplitCounts{Candidate: perigee.RequestCounts{Requests: 1, Errors: 1}}},
		{"unavailable", &perigee.HopError{Code: perigee.RefusedNotHere}, false, 200, perigee.SplitCounts{}},
		{"trigger", nil, true, 200, perigee.SplitCounts{}},
	} {
		w := newWorld("fra-1")
		w.setSplit(perigee.SplitSettings{Percent: 100})
		local := &revisionLocal{before: func(rev perigee.RevisionID) error {
			if rev == candidateRev {
				return c.err
			}
			return nil
		}}
		r := request("POST", "/", strings.NewReader(" body"))
		if c.trigger {
			r = r.WithContext(perigee.WithTrigger(r.Context(), perigee.TriggerCron))
		}
		rec := sendTo(splitProxy(t, w, "fra-1", local), r, Target{Function: "hello"})
		equal(t, c.name+": status", rec.Code, c.status)
		equal(t, c.name+": counts", local.counts, c.counts)
		if c.status == http.StatusOK {
			equal(t, c.name+": body", rec.Body.String(), string(testRev)+" body")
		}
	}
}

func TestSplitCountsARequestThatHungUntilItsClientLeft(t *testing.T) {
	for stay, want := range map[time.Duration]perigee.RequestCounts{29 * time.Second: {}, 31 * time.Second: {Requests: 1, Errors: 1}} {
		synctest.Test(t, func(t *testing.T) {
			w := patientWorld("fra-1")
			w.setSplit(perigee.SplitSettings{Percent: 100})
			ctx, leave := context.WithCancel(t.Context())
			time.AfterFunc(stay, leave)
			local := &revisionLocal{before: func(perigee.RevisionID) error { <-ctx.Done(); return ctx.Err() }}
			send(splitProxy(t, w, "fra-1", local), request("GET", "/", nil).WithContext(ctx))
			equal(t, fmt.Sprint("counts after ", stay), local.counts, perigee.SplitCounts{Candidate: want})
		})
	}
}

func TestClientCanChooseARevisionOfASplitWithoutBeingCounted(t *testing.T) {
	w, l := newWorld("fra-1"), &revisionLocal{}
	p := splitProxy(t, w, "fra-1", l)
	w.setSplit(perigee.SplitSettings{Percent: 0, Regions: []string{"syd"}})
	if !getsCandidate(p, clientAddress(1), HeaderRevision, string(candidateRev)) || !getsCandidate(p, clientAddress(1), "Cookie", "a=b; perigee-revision="+string(candidateRev)) {
		t.Error("the header or the cookie did not select the candidate")
	}
	w.setSplit(perigee.SplitSettings{Percent: 100})
	if getsCandidate(p, clientAddress(1), HeaderRevision, string(testRev)) {
		t.Error("the header did not select the live revision")
	}
	if l.counts != (perigee.SplitCounts{}) {
		t.Errorf("requests that chose their revision were counted: %+v", l.counts)
	}
	if !getsCandidate(p, clientAddress(1), "Cookie", "perigee-revision=0123456789ab") {
		t.Error("an outdated cookie was not ignored")
	}
	r := request("GET", "/", nil)
	r.Header.Set(HeaderRevision, "0123456789ab")
	if rec, _ := send(p, r); rec.Code != http.StatusConflict {
		t.Errorf("a request for a revision that does not serve got %d %s", rec.Code, rec.Body)
	}

	l.before = func(rev perigee.RevisionID) error {
		if rev == candidateRev {
			return &perigee.HopError{Code: perigee.RefusedNotHere}
		}
		return nil
	}
	r = request("GET", "/", nil)
	r.Header.Set(HeaderRevision, string(candidateRev))
	if rec, _ := send(p, r); rec.Code != http.StatusServiceUnavailable {
		t.Errorf("a request for an unavailable candidate got %d %s, want 503", rec.Code, rec.Body)
	}
}

func TestRefusalNamesNodesOnlyWithTheFullReceipt(t *testing.T) {
	refuse := &revisionLocal{before: func(perigee.RevisionID) error { return &perigee.HopError{Code: perigee.RefusedNotHere} }}
	for _, level := range []string{ReceiptRegion, ReceiptFull} {
		p := newProxy(t, newWorld("fra-1"), "fra-1", refuse, newHops(), func(cfg *Config) { cfg.Receipt = level })
		rec, _ := send(p, request("GET", "/", nil))
		if rec.Code != http.StatusServiceUnavailable || strings.Contains(rec.Body.String(), "fra-1") != (level == ReceiptFull) {
			t.Errorf("receipt %s: got %d %s", level, rec.Code, rec.Body)
		}
	}
}
