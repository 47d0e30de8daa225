package replicastats

import (
	"testing"
	"time"
)

func TestFailingReplicaIsAvoidedUntilItRecovers(t *testing.T) {
	for name, c := range map[string]struct {
		rtts    []time.Duration
		request func(*world) Request
	}{
		"own replica":    {[]time.Duration{0, 91 * ms}, func(*world) Request { return Request{Safe: true} }},
		"equal replicas": {[]time.Duration{13 * ms, 13 * ms}, func(*world) Request { return Request{Safe: true} }},
		"only POST":      {[]time.Duration{13 * ms, 91 * ms}, func(*world) Request { return Request{} }},
		"many clients":   {[]time.Duration{0, 91 * ms}, func(w *world) Request { return Request{Client: w.rand.Uint64(), URL: w.rand.Uint64(), Safe: true} }},
	} {
		t.Run(name, func(t *testing.T) {
			eachSeed(t, func(t *testing.T, seed uint64) {
				w := newWorld(seed, 400*ms, c.rtts...)
				w.request = func() Request { return c.request(w) }
				w.run(10, 5)
				w.nodes["a"].fails = always
				expectFailed(t, "in the first 30 s", w.run(10, 30), 0.05)
				expectFailed(t, "later", w.run(10, 130), 0.01)
				w.expectEjected(t, "a")
				w.nodes["a"].fails = never
				w.run(10, 25)
				w.expectEjected(t)
				expectShare(t, "after it has recovered", w.run(10, 5), "a", 0.25)
			})
		})
	}
}

func TestReplicaThatFailsSometimesIsAvoided(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 13*ms)
		w.nodes["a"].fails = func(Request) bool { return w.rand.Float64() < 0.3 }
		expectFailed(t, "30% on one replica", w.run(20, 60), 0.05)
	})
}

func TestReplicaIsAvoidedEvenIfItFailsForOnlyOneURL(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 13*ms)
		w.request = func() Request { return Request{URL: w.rand.Uint64N(3), Safe: true} }
		w.nodes["a"].fails = func(r Request) bool { return r.URL == 0 }
		expectFailed(t, "one URL of three", w.run(10, 60), 0.03)
		w.expectEjected(t, "a")
	})
}

func TestTrafficReachesDistantHealthyReplicaWhenNearerOnesFail(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 13*ms, 91*ms)
		w.nodes["a"].fails, w.nodes["b"].fails = always, always
		expectFailed(t, "two of three", w.run(20, 30), 0.06)
		w.expectEjected(t, "a", "b")
	})
}

func TestAllReplicasStayInUseIfAllFail(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 91*ms)
		w.nodes["a"].fails = always
		w.run(10, 15)
		w.expectEjected(t, "a")
		w.nodes["b"].fails = always
		w.run(10, 5)
		w.expectEjected(t)
		expectShare(t, "while all fail", w.run(10, 60), "a", 0.9)
		w.expectEjected(t)

		w.nodes["b"].fails = never
		w.run(10, 25)
		expectFailed(t, "after the distant replica has recovered", w.run(10, 10), 0.05)
	})
}

func TestTrafficMovesBackWhenFirstReplicaRecoversAndSecondFails(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 91*ms)
		w.nodes["a"].fails = always
		w.run(10, 30)
		w.nodes["a"].fails, w.nodes["b"].fails = never, always
		expectFailed(t, "after the change", w.run(10, 30), 0.1)
		expectShare(t, "later", w.run(10, 5), "a", 0.95)
	})
}

// badClient makes a share of the requests fail on every replica. They have their own URL, and come from the same
// address as all others.
func (w *world) badClient(isBad func() bool) {
	w.request = func() Request {
		if isBad() {
			return Request{URL: 1, Safe: true}
		}
		return Request{Safe: true}
	}
	for _, n := range w.nodes {
		n.fails = func(r Request) bool { return r.URL == 1 }
	}
}

func TestReplicasStayInUseWhenBadRequestsCauseTheFailures(t *testing.T) {
	for name, c := range map[string]struct {
		rate, seconds int
		isBad         func(w *world, i int) bool
	}{
		"a few":       {10, 120, func(w *world, _ int) bool { return w.rand.Float64() < 0.1 }},
		"half":        {10, 120, func(w *world, _ int) bool { return w.rand.Float64() < 0.5 }},
		"bursts":      {10, 120, func(_ *world, i int) bool { return i%50 < 6 }},
		"a high rate": {400, 3, func(w *world, _ int) bool { return w.rand.Float64() < 0.7 }},
	} {
		t.Run(name, func(t *testing.T) {
			eachSeed(t, func(t *testing.T, seed uint64) {
				for _, recognizable := range []bool{true, false} {
					w, i := newWorld(seed, 20*ms, 0, 250*ms), 0
					isBad := func() bool { i++; return c.isBad(w, i) }
					if w.badClient(isBad); !recognizable { // as if the body were at fault
						w.request = func() Request { return Request{} }
						for _, n := range w.nodes {
							n.fails = func(Request) bool { return isBad() }
						}
					}
					expectShare(t, "beside bad requests", w.run(c.rate, c.seconds), "a", 0.8)
					if w.ejections > 0 {
						t.Errorf("%d ejections", w.ejections)
					}
				}
			})
		})
	}
}

func TestReplicaFailureAndRecoveryAreDetectedDespiteBadRequests(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 91*ms)
		w.badClient(func() bool { return w.rand.Float64() < 0.7 })
		w.run(30, 25)
		healthy := w.nodes["a"].fails
		w.nodes["a"].fails = always
		w.run(30, 15)
		w.expectEjected(t, "a")
		w.run(30, 30)
		w.expectEjected(t, "a")
		w.nodes["a"].fails = healthy
		w.run(30, 25)
		w.expectEjected(t)
	})
}

func TestReplicaExcludedForFailuresBecomesEligibleAgainAfterIdlePeriod(t *testing.T) {
	w := newWorld(1, 20*ms, 0, 91*ms)
	w.nodes["a"].fails = always
	w.run(10, 15)
	w.expectEjected(t, "a")
	w.pass(ejectionMaxAge + time.Second)
	w.expectEjected(t)
}

func TestEjectionForOneRouteSparesTheOthersUntilTheyFailToo(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 250*ms)
		w.request = func() Request { return Request{URL: w.rand.Uint64(), Route: w.rand.Uint64N(2), Safe: true} }
		w.nodes["a"].fails = func(r Request) bool { return r.Route == 0 }
		w.run(10, 60)
		c := w.run(10, 60)
		expectFailed(t, "one route of two", c, 0.02)
		expectShare(t, "one route of two", c, "a", 0.4)
		w.nodes["a"].fails = always
		expectFailed(t, "both routes", w.run(10, 60), 0.02)
	})
}

func TestRoutesThatFailEverywhereMoveNoOtherRoute(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		for _, broken := range []uint64{1, 3} {
			w, moved := newWorld(seed, 20*ms, 0, 250*ms), 0
			w.request = func() Request { return Request{URL: w.rand.Uint64(), Route: w.rand.Uint64N(10), Safe: true} }
			for id, n := range w.nodes {
				n.fails = func(r Request) bool {
					if id != "a" && r.Route >= broken {
						moved++
					}
					return r.Route < broken
				}
			}
			w.run(10, 180)
			if moved > 0 {
				t.Errorf("with %d broken routes, %d requests for healthy ones left the nearest replica", broken, moved)
			}
		}
	})
}

func TestReplicaThatFailsOnManyRoutesIsAvoidedForAll(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 91*ms)
		w.request = func() Request { return Request{URL: w.rand.Uint64(), Route: w.rand.Uint64(), Safe: true} }
		w.nodes["a"].fails = always
		expectFailed(t, "a route for each request", w.run(10, 60), 0.05)
		w.expectEjected(t, "a")
	})
}

func TestURLsThatFailEverywhereMoveNoWorkingURL(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		for _, routes := range []uint64{1, 1000} { // the failures share the route of the pages, or overflow the set of routes
			const pages = 5
			w, moved, failing := newWorld(seed, 20*ms, 0, 250*ms), 0, 0.0
			w.request = func() Request {
				if w.rand.Float64() < failing {
					return Request{URL: w.rand.Uint64(), Route: w.rand.Uint64N(routes), Safe: true}
				}
				return Request{URL: w.rand.Uint64N(pages), Safe: true}
			}
			for id, n := range w.nodes {
				n.fails = func(r Request) bool {
					if id != "a" && r.URL < pages {
						moved++
					}
					return r.URL >= pages
				}
			}
			w.run(10, 10)
			failing = 0.3
			w.run(10, 180)
			if moved > 0 {
				t.Errorf("with failures on %d routes, %d requests for working pages left the nearest replica", routes, moved)
			}
		}
	})
}

func TestReplicaThatBreaksIsAvoidedForURLsThatUsedToWork(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 91*ms)
		w.request = func() Request { return Request{URL: w.rand.Uint64N(60), Safe: true} }
		w.run(10, 60)
		w.nodes["a"].fails = always
		expectFailed(t, "in the first minute", w.run(10, 60), 0.05)
		w.expectEjected(t, "a")
	})
}

func TestRouteThatFailsEverywhereExcusesNoOtherRoute(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 20*ms, 0, 91*ms)
		w.request = func() Request { return Request{URL: w.rand.Uint64(), Route: w.rand.Uint64N(2), Safe: true} }
		for _, n := range w.nodes {
			n.fails = func(r Request) bool { return r.Route == 0 }
		}
		w.run(50, 2)
		w.nodes["a"].fails = always
		w.run(50, 7) // the excuse has not expired
		w.expectEjected(t, "a")
	})
}
