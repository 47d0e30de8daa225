package edgeproxy

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

func withoutLog(cfg *Config) { cfg.Logger = slog.New(slog.DiscardHandler) }

// sendFor sends ten requests a second, and counts the responses by status.
func sendFor(p *Proxy, d time.Duration, edit func(*http.Request)) map[int]int {
	statuses := map[int]int{}
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		r := request("GET", "/", nil)
		if edit != nil {
			edit(r)
		}
		rec, _ := send(p, r)
		statuses[rec.Code]++
	}
	return statuses
}

func respondsWith(status *atomic.Int64) *fakeLocal {
	return newLocal(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(int(status.Load())) })
}

func TestRequestsAvoidFailingLocalReplicaUntilItRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var status atomic.Int64
		status.Store(500)
		w := newWorld("fra-1", "wdc-1")
		p := newProxy(t, w, "fra-1", respondsWith(&status), newHops().on("wdc-1", answers("wdc")), withoutLog)
		if got := sendFor(p, 30*time.Second, nil); got[500] > 30 {
			t.Errorf("responses by status: %v", got)
		}
		report, _ := p.ExplainHTTP(w.view.Load().Desired.Functions["hello"], "", SteeringOptions{}, request("GET", "/", nil))
		if len(report.Ejected) != 1 || report.Ejected[0].Node != "fra-1" || !strings.Contains(report.Ejected[0].Cause, "status 500") {
			t.Errorf("the explanation lists %+v as ejected", report.Ejected)
		}
		equal(t, "reason", report.Candidates[0].Reason, placement.ReasonHealthier)
		equal(t, "ejected replicas", (*p.metrics.countEjected.Load())(), 1)

		status.Store(204)
		sendFor(p, 20*time.Second, nil)
		equal(t, "ejected replicas after the recovery", len(p.Ejected()), 0)
		equal(t, "local responses", sendFor(p, time.Second, nil)[204], 10)
	})
}

func TestRequestsAvoidPeerWhoseGuestKeepsCrashing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hops := newHops().on("wdc-1", answers("wdc")).on("lhr-1", func(*http.Request) (*http.Response, perigee.Load, error) {
			resp := response(502, 0, http.NoBody)
			resp.Header.Set(headerHopFault, string(FaultTrap))
			return resp, perigee.Load{}, nil
		})
		p := newProxy(t, newWorld("fra-1:absent", "lhr-1", "wdc-1"), "fra-1", failing(nil), hops, withoutLog)
		sendFor(p, 30*time.Second, nil)
		if got := p.Ejected(); len(got) != 1 || got[0].Node != "lhr-1" || !strings.Contains(got[0].Cause, "trap") {
			t.Errorf("ejected: %+v", got)
		}
	})
}

func TestFailingPinnedReplicaSendsNoTrafficToExcludedNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var status atomic.Int64
		status.Store(500)
		w, hops := newWorld("fra-1", "wdc-1"), newHops().on("wdc-1", answers("wdc"))
		w.change(func(m *perigee.Manifest) { m.Placement.Pin = []string{"fra"} })
		p := newProxy(t, w, "fra-1", respondsWith(&status), hops, withoutLog)
		equal(t, "responses of the pinned replica", sendFor(p, 30*time.Second, nil)[500], 300)
		equal(t, "requests to the excluded replica", len(hops.tried()), 0)
		equal(t, "ejected replicas", len(p.Ejected()), 0)
	})
}

func TestTrafficAvoidsSlowLocalReplicaUntilItRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		delay := time.Millisecond
		local := newLocal(func(w http.ResponseWriter, _ *http.Request) { time.Sleep(delay); w.WriteHeader(204) })
		p := newProxy(t, newWorld("fra-1", "wdc-1"), "fra-1", local, newHops().on("wdc-1", answers("wdc")), withoutLog)
		sendFor(p, 3*time.Second, nil)
		delay = 800 * time.Millisecond
		if got := sendFor(p, 20*time.Second, nil); got[200] < 3*got[204] {
			t.Errorf("while the local replica (204) is slow: %v", got)
		}
		delay = time.Millisecond
		sendFor(p, 15*time.Second, nil)
		equal(t, "forwarded requests after the recovery", sendFor(p, time.Second, nil)[200], 0)
	})
}

// brokenRevisions fails the requests of some revisions.
type brokenRevisions map[perigee.RevisionID]bool

func (b brokenRevisions) Invoke(_ context.Context, _ *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, _ *http.Request) (Result, error) {
	if b[rev] {
		w.WriteHeader(http.StatusInternalServerError)
	}
	return Result{Start: StartWarm}, nil
}

func (brokenRevisions) Load(perigee.RevisionID) perigee.Load { return perigee.Load{Slots: 8} }

func TestTrafficSplitIgnoresErrorsOfNodeWhereBothRevisionsFail(t *testing.T) {
	for name, c := range map[string]struct {
		broken                  brokenRevisions
		leastErrors, mostErrors float64 // percent of the candidate's requests
	}{
		"the node is broken":                   {brokenRevisions{testRev: true, candidateRev: true}, 0, 10},
		"only the candidate fails on the node": {brokenRevisions{candidateRev: true}, 100, 100},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, counter := newWorld("fra-1", "wdc-1"), &revisionLocal{}
				w.setSplit(perigee.SplitSettings{Percent: 50, Key: "header:User"})
				p := splitProxy(t, w, "fra-1", counter)
				p.cfg.Local, p.cfg.Hops = c.broken, newHops().on("wdc-1", answers("wdc"))
				sendFor(p, 30*time.Second, func(r *http.Request) { r.Header.Set("User", time.Now().String()) })
				if got := counter.counts.Candidate.ErrorPercent(); got < c.leastErrors || got > c.mostErrors {
					t.Errorf("the split counted %+v", counter.counts)
				}
			})
		})
	}
}
