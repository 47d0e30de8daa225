package once

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

const (
	outageTime = 3 * time.Second
	// slowTime is beyond the accept timeout, and far beyond the function's usual duration.
	slowTime = 700 * time.Millisecond
	// A starved node is silent, which is a fault. A mechanism that repeats or cuts requests does so in every attempt.
	maxAttempts = 3
)

var exactlyOnce allowance

// mechanisms run in this order on the same nodes.
var mechanisms = []struct {
	name       string
	run        func(*round)
	needsPeers bool
}{
	{name: "slow route", run: (*round).slowRoute},
	{name: "replay", run: (*round).replay},
	{name: "route trial", run: (*round).routeTrial, needsPeers: true},
	{name: "overload", run: (*round).overload, needsPeers: true},
	{name: "outage", run: (*round).outage, needsPeers: true},
	{name: "outage of the only candidate", run: (*round).outageOfOnlyCandidate, needsPeers: true},
	{name: "broken path", run: (*round).brokenPath, needsPeers: true},
	{name: "warm-up, probe and canary", run: (*round).rollout},
	{name: "cache", run: (*round).cache},
	{name: "split", run: (*round).split},
	{name: "exception", run: (*round).exception},
	{name: "crash of the primary", run: (*round).crash, needsPeers: true},
}

func TestRequestsRunOnce(t *testing.T) {
	need.Long(t)
	for name, regions := range map[string][]perigee.Region{"one node": {"fra"}, "three nodes": {"fra", "wdc", "syd"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startShop(t, regions)
			for _, m := range mechanisms {
				if !m.needsPeers || len(regions) > 1 {
					t.Run(m.name, func(t *testing.T) { check(t, s, m.run) })
				}
			}
		})
	}
}

// check fails at once for a doubled payment or a wrong number of writes, and for other deviations if they persist.
func check(t *testing.T, s *shop, mechanism func(*round)) {
	for attempt := range maxAttempts {
		r := newRound(t, s)
		mechanism(r)
		r.finish()
		if len(r.misses) == 0 {
			return
		}
		t.Logf("attempt %d:\n%s", attempt+1, strings.Join(r.misses, "\n"))
	}
	t.Error("requests failed or ran twice in every attempt")
}

// slowRoute first lets the gateway measure the function's quick pages.
func (r *round) slowRoute() {
	for range 100 {
		r.awaitRouteTo(r.worker)
	}
	r.hold(preferring(r.worker), exactlyOnce)
	r.hold("", exactlyOnce) // the gateway's own choice
	time.Sleep(slowTime)
}

func (r *round) replay() {
	r.start("replay&"+preferring(r.worker), allowance{replayed: true})
}

// routeTrial sends visits until the gateway has learned their routes, and has tried some of them in another region.
func (r *round) routeTrial() {
	trials := &trialCounter{RoundTripper: r.client.Transport}
	client := r.client
	defer func() { r.client = client }()
	r.client = &http.Client{Transport: trials}

	r.release()
	poll.Within(r.t, patience, "trials", func() bool {
		r.start("", exactlyOnce)
		r.running.Wait()
		return trials.count.Load() >= int64(len(kinds))
	})
}

// trialCounter counts the responses whose receipt names a trial.
type trialCounter struct {
	http.RoundTripper
	count atomic.Int64
}

func (c *trialCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := c.RoundTripper.RoundTrip(r)
	if err == nil && strings.Contains(resp.Header.Get("Perigee-Receipt"), string(placement.ReasonProbe)) {
		c.count.Add(1)
	}
	return resp, err
}

// overload exceeds limits.concurrency on the worker.
func (r *round) overload() {
	for range 4 {
		r.hold(preferring(r.worker), exactlyOnce)
	}
	ranElsewhere := func(v *visit) bool { return !slices.Contains(r.shop.runsOf(v), r.worker.Region()) }
	if !slices.ContainsFunc(r.visits, ranElsewhere) {
		r.t.Error("the worker took every request")
	}
}

func (r *round) outage() {
	r.interrupt(r.isolateWorker, preferring(r.worker), allowance{mayRepeat: true})
}

func (r *round) outageOfOnlyCandidate() {
	r.interrupt(r.isolateWorker, forcing(r.worker), exactlyOnce)
}

// brokenPath leaves a detour through the primary.
func (r *round) brokenPath() {
	faults := devcluster.NewFaults(r.shop.Cluster)
	setCut := func(cut bool) { faults.SetLinkCut(r.gateway.Region(), r.worker.Region(), cut) }
	r.interrupt(setCut, forcing(r.worker), allowance{mayRepeat: true})
}

func (r *round) isolateWorker(cut bool) { r.shop.SetPartitioned(r.worker.Region(), cut) }

// interrupt drops packets while accepted requests write and respond, and while new ones arrive.
func (r *round) interrupt(setCut func(bool), query string, forNew allowance) {
	r.hold(query, exactlyOnce)

	setCut(true)
	defer setCut(false)
	r.release()
	r.start(query, forNew)
	time.Sleep(outageTime)
}

// rollout also enables the cache, for all later mechanisms.
func (r *round) rollout() { r.deploy(admin.DeployOptions{}) }

func (r *round) split() {
	r.deploy(admin.DeployOptions{Split: &perigee.SplitSettings{Percent: 100, MaxErrors: 100}})
}

// deploy closes the WebSockets of a revision that it replaces, as the restart of a plain server does.
func (r *round) deploy(options admin.DeployOptions) {
	r.hold(preferring(r.worker), allowance{excuses: isRestart})
	r.shop.deploy(r.t, options, perigee.Cache{Enabled: true})
	r.hold(preferring(r.primary), allowance{excuses: isRestart}) // the canary runs there
}

// cache has visitors share URLs. Neither waiting for another's response nor refreshing a stale one may add a run.
func (r *round) cache() {
	r.hold(preferring(r.worker), exactlyOnce)
	r.release()

	const visitors = 6
	for control, want := range map[string]struct{ least, most int }{
		"no-store":                             {visitors, visitors},
		"max-age=600":                          {1, 1},
		"max-age=1,stale-while-revalidate=600": {2, visitors},
	} {
		v := r.newVisit(page)
		r.sendTogether(v, visitors/2, "cache="+control)
		if want.most > want.least {
			time.Sleep(time.Second) // until the response is stale
		}
		r.sendTogether(v, visitors/2, "cache="+control)

		poll.Until(r.t, "the runs for "+control, func() bool { return len(r.misses) > 0 || len(r.shop.runsOf(v)) >= want.least })
		if runs := r.shop.runsOf(v); len(runs) > want.most {
			r.misses = append(r.misses, fmt.Sprintf("%s: runs %v for %d visitors", control, runs, visitors))
		}
	}
}

func (r *round) sendTogether(v *visit, visitors int, query string) {
	results := make(chan error)
	for range visitors {
		go func() { results <- v.send(r.ctx, r.client, query) }()
	}
	for range visitors {
		if err := <-results; err != nil {
			r.misses = append(r.misses, fmt.Sprintf("%s: %v", query, err))
		}
	}
}

func (r *round) exception() {
	r.start("throw&"+preferring(r.worker), allowance{excuses: anyError})
}

// crash loses the requests that run on the primary. Those on the worker repeat their calls to the next primary.
func (r *round) crash() {
	r.awaitRouteTo(r.primary)
	r.hold(preferring(r.primary), allowance{mayRepeat: true, excuses: anyError})
	for _, v := range r.visits {
		switch v.kind {
		case page:
			v.excuses = isUnknownOutcome
		case stream, socket:
			v.mayRepeat = false // their responses have begun
		}
	}
	r.hold(preferring(r.worker), allowance{excuses: isUnknownOutcome})

	r.shop.SetPartitioned(r.primary.Region(), true)
	defer r.shop.SetPartitioned(r.primary.Region(), false)
	r.release()
	must(r.t, r.primary.Kill())
}
