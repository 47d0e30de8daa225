package edgeproxy

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// inOutage returns a gateway whose peers are unreachable for a time, and gone after seven seconds of that.
func inOutage(t *testing.T, w *world, length time.Duration) (*Proxy, *fakeHops) {
	began, hops := time.Now(), newHops()
	for id := range w.view.Load().Observed.Nodes {
		hops.on(id, func(r *http.Request) (*http.Response, perigee.Load, error) {
			if time.Since(began) < length {
				return refuses(id, perigee.RefusedUnreachable)(r)
			}
			return answers("done")(r)
		})
	}
	w.change(func(m *perigee.Manifest) { m.Placement.Forbid = []string{"wdc"} })
	return newProxy(t, w, "wdc-1", failing(nil), hops, withoutLog, func(cfg *Config) {
		cfg.Gone = func(perigee.NodeID) bool { return min(time.Since(began), length) >= 7*time.Second }
	}), hops
}

func expectPost(t *testing.T, p *Proxy, status int, after time.Duration) {
	t.Helper()
	began := time.Now()
	rec, _ := send(p, request("POST", "/", strings.NewReader("pay")))
	if took := time.Since(began); rec.Code != status || took < after || took > after+outageRetryInterval {
		t.Errorf("got %d after %v, want %d after %v", rec.Code, took, status, after)
	}
}

func TestRequestsWaitWhileAllCandidatesAreUnreachable(t *testing.T) {
	for _, workers := range [][]string{{"fra-1"}, {"fra-1", "fra-2", "lhr-1", "lhr-2", "syd-1"}} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := inOutage(t, newWorld(append([]string{"wdc-1:absent"}, workers...)...), 3*time.Second)
			var all sync.WaitGroup
			for range 2 * initialRetryBudget {
				all.Go(func() { expectPost(t, p, 200, 3*time.Second) })
			}
			all.Wait()
		})
	}
}

func TestWaitForOnlyCandidate(t *testing.T) {
	setState := func(w *world, id perigee.NodeID, state perigee.NodeState) {
		w.changeNode(id, func(p *perigee.Peer) { p.State = state })
	}
	for name, c := range map[string]struct {
		outage time.Duration
		setUp  func(*world, *Proxy)
		status int
		after  time.Duration
	}{
		"ends when it is gone": {time.Hour, func(*world, *Proxy) {}, 503, 7 * time.Second},
		"has a time limit": {time.Hour, func(_ *world, p *Proxy) {
			p.cfg.Gone = func(perigee.NodeID) bool { return false }
		}, 503, maxOutageWait},
		"is bounded in number":     {time.Second, func(_ *world, p *Proxy) { p.outageWaits.Store(maxOutageWaits) }, 503, 0},
		"does not follow its exit": {0, func(w *world, _ *Proxy) { setState(w, "fra-1", perigee.NodeLeft) }, 503, 0},
		"outlasts a false death": {0, func(w *world, _ *Proxy) {
			setState(w, "fra-1", perigee.NodeDead)
			time.AfterFunc(time.Second, func() { setState(w, "fra-1", perigee.NodeAlive) })
		}, 200, time.Second},
		"obeys a new hard rule": {3 * time.Second, func(w *world, _ *Proxy) {
			time.AfterFunc(time.Second, func() {
				w.change(func(m *perigee.Manifest) { m.Placement.Forbid = []string{"wdc", "fra"} })
			})
		}, 503, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld("wdc-1:absent", "fra-1")
				p, _ := inOutage(t, w, c.outage)
				c.setUp(w, p)
				expectPost(t, p, c.status, c.after)
			})
		})
	}
}

func TestPostThatMayHaveRunIsNotRepeatedAfterOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, hops := inOutage(t, newWorld("wdc-1:absent", "fra-1"), time.Second)
		hops.on("fra-1", refuses("fra-1", perigee.RefusedSilent))
		expectPost(t, p, 502, 0)
		equal(t, "attempts", len(hops.tried()), 1)
	})
}

func TestEjectedNodeIsNotProbedWithoutConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		connected, attempts, hops := false, 0, newHops()
		hops.on("syd-1", answers("far"))
		hops.on("lhr-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
			if attempts++; !connected {
				return refuses("lhr-1", perigee.RefusedSilent)(r)
			}
			return answers("near")(r)
		})
		p := newProxy(t, newWorld("fra-1:absent", "lhr-1", "syd-1"), "fra-1", failing(nil), hops, withoutLog, func(cfg *Config) {
			cfg.Reconnect = func(perigee.NodeID) bool { return connected }
		})
		expect := func(body string, wantAttempts int) {
			t.Helper()
			if rec, _ := send(p, request("GET", "/", nil)); rec.Body.String() != body || attempts != wantAttempts {
				t.Fatalf("got %q after %d attempts, want %q after %d", rec.Body, attempts, body, wantAttempts)
			}
		}

		for range 10 {
			expect("far", 1)
			time.Sleep(time.Second)
		}
		connected = true
		expect("near", 2)
	})
}

func TestServerKeepsItsNodeThroughASilenceAndLeavesADeadOneQuickly(t *testing.T) {
	type patienceKey struct{}
	const acceptTimeout, dialTimeout, idleTimeout = 300 * time.Millisecond, 1500 * time.Millisecond, 7 * time.Second

	for _, silence := range []time.Duration{time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			w, hops := newWorld("wdc-1:absent", "fra-1", "lhr-1"), newHops()
			w.change(func(m *perigee.Manifest) {
				m.Isolation = "server"
				m.Placement.Forbid = []string{"wdc"}
			})
			p := newProxy(t, w, "wdc-1", failing(nil), hops, withoutLog, func(cfg *Config) {
				cfg.Gone = func(perigee.NodeID) bool { return false }
				cfg.WithPatience = func(ctx context.Context) context.Context { return context.WithValue(ctx, patienceKey{}, true) }
			})
			hops.on("fra-1", answers("fra-1"))
			hops.on("lhr-1", answers("lhr-1"))
			rec, _ := send(p, request("GET", "/", nil))
			serving, began := rec.Body.String(), time.Now()

			hops.on(perigee.NodeID(serving), func(r *http.Request) (*http.Response, perigee.Load, error) {
				wait, code := dialTimeout, perigee.RefusedUnreachable
				if time.Since(began) == 0 { // the connection is still open
					wait, code = acceptTimeout, perigee.RefusedSilent
					if r.Context().Value(patienceKey{}) != nil {
						wait = idleTimeout
					}
				}
				time.Sleep(min(wait, silence-time.Since(began)))
				if time.Since(began) < silence {
					return refuses(perigee.NodeID(serving), code)(r)
				}
				return answers(serving)(r)
			})

			var all sync.WaitGroup
			for range 2 * initialRetryBudget {
				all.Go(func() {
					rec, _ := send(p, request("GET", "/", nil))
					stays := rec.Body.String() == serving
					if rec.Code != 200 || stays != (silence == time.Second) || time.Since(began) > 5*time.Second {
						t.Errorf("a silence of %v on %s: got %d %q after %v", silence, serving, rec.Code, rec.Body, time.Since(began))
					}
				})
			}
			all.Wait()
		})
	}
}

func TestRequestsShareOneWaitForTheNodeOfAServer(t *testing.T) {
	const dialTimeout, outage, failoverLimit = 1400 * time.Millisecond, 8 * time.Second, 5 * time.Second

	synctest.Test(t, func(t *testing.T) {
		w, hops, began := newWorld("wdc-1:absent", "fra-1", "lhr-1"), newHops(), time.Now()
		w.change(func(m *perigee.Manifest) {
			m.Isolation = "server"
			m.Placement.Forbid = []string{"wdc"}
		})
		p := newProxy(t, w, "wdc-1", failing(nil), hops, withoutLog, func(cfg *Config) {
			cfg.Gone = func(perigee.NodeID) bool { return false }
			cfg.Reconnect = func(perigee.NodeID) bool { return time.Since(began) >= outage }
		})
		hops.on("fra-1", answers("fra-1"))
		hops.on("lhr-1", answers("lhr-1"))
		rec, _ := send(p, request("GET", "/", nil))
		serving := rec.Body.String()

		hops.on(perigee.NodeID(serving), func(r *http.Request) (*http.Response, perigee.Load, error) {
			if time.Since(began) >= outage {
				return answers(serving)(r)
			}
			time.Sleep(dialTimeout - time.Since(began)%dialTimeout) // requests share a dial
			return refuses(perigee.NodeID(serving), perigee.RefusedUnreachable)(r)
		})

		var all sync.WaitGroup
		for sent := time.Duration(0); sent < outage+time.Second; sent = time.Since(began) {
			all.Go(func() {
				rec, _ := send(p, request("GET", "/", nil))
				ended, stays := time.Since(began), rec.Body.String() == serving
				if rec.Code != 200 || stays != (sent >= outage) || ended < serverNodeWait || ended > max(sent, failoverLimit) {
					t.Errorf("a request after %v got %d %q after %v", sent, rec.Code, rec.Body, ended)
				}
			})
			time.Sleep(250 * time.Millisecond)
		}
		all.Wait()
	})
}
