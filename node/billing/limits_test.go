package billing

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// burst sends n concurrent requests and returns how many were served.
func (c *cluster) burst(b *Budgets, function string, n int, fuel uint64, duration time.Duration) int {
	var served atomic.Int64
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			s, err := b.For(function).Begin(c.t.Context(), nil)
			if err != nil {
				if !errors.As(err, new(*SpentError)) {
					c.t.Error(err)
				}
				return
			}
			time.Sleep(duration)
			s.Add(&usage.Counts{Requests: 1, Fuel: fuel})
			s.End()
			served.Add(1)
		})
	}
	all.Wait()
	return int(served.Load())
}

func salesBudget(name, then string, amount, price perigee.Amount) perigee.Manifest {
	return perigee.Manifest{Name: name, Account: "sales", Budget: perigee.Budget{
		Amount: amount, For: perigee.BudgetAccount, Then: then, Price: perigee.Prices{Requests: price},
	}}
}

func TestAllBudgetsDeclaredForOneAccountAreEnforced(t *testing.T) {
	for name, test := range map[string]struct {
		other           perigee.Manifest
		served, budgets int
	}{
		"lower warning":     {salesBudget("b", "warn", "5", "1"), 10, 2},
		"lower amount":      {salesBudget("b", "stop", "0.7", "0.1"), 7, 2},
		"higher price":      {salesBudget("b", "stop", "20", "5"), 4, 2},
		"higher throttle":   {salesBudget("b", "throttle", "11", "1"), 8, 2},
		"equivalent budget": {salesBudget("b", "", "10.0", "1"), 10, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, time.Now(), "fra-1", "wdc-1")
				nodes := c.spenders(salesBudget("a", "stop", "10", "1"), test.other)
				defer c.run(nodes)()
				served := c.burst(nodes["fra-1"], "a", 2, 0, time.Second) + c.burst(nodes["wdc-1"], "b", 100, 0, 10*time.Second)
				if served != test.served {
					t.Errorf("served %d requests, want %d", served, test.served)
				}
				states := nodes["fra-1"].States(t.Context())
				if len(states) != test.budgets {
					t.Fatalf("States = %+v; want %d budgets", states, test.budgets)
				}
				for _, s := range states {
					if want := float64(served) * s.Terms.Price.Requests.Float(); s.Budget != "account sales" || s.Spent < want-1e-9 || s.Spent > want+1e-9 {
						t.Errorf("state %+v, want %v spent by account sales", s, want)
					}
				}
			})
		})
	}
}

// TestOneExpensiveRequestDoesNotBlockOthersWhileBudgetRemains starts each case with one request that costs 30% of the
// budget, which inflates the reservations.
func TestOneExpensiveRequestDoesNotBlockOthersWhileBudgetRemains(t *testing.T) {
	for name, test := range map[string]struct {
		node     perigee.NodeID
		streams  int // hour-long requests on the first node
		duration time.Duration
	}{
		"same node":                {"fra-1", 0, 10 * time.Millisecond},
		"slow requests":            {"fra-1", 0, 10 * time.Second},
		"other node":               {"wdc-1", 0, 10 * time.Millisecond},
		"streams on the same node": {"fra-1", 5, 10 * time.Millisecond},
		"streams on another node":  {"wdc-1", 5, 10 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, time.Now(), "fra-1", "wdc-1", "syd-1")
				c.latency = 20 * time.Millisecond
				nodes := c.spenders(fuelBudget("f", "100"))
				defer c.run(nodes)()
				c.burst(nodes["fra-1"], "f", 1, 30_000, 0)
				streams := make(chan int)
				go func() { streams <- c.burst(nodes["fra-1"], "f", test.streams, 1, time.Hour) }()
				time.Sleep(time.Minute)
				start := time.Now()
				if served := c.burst(nodes[test.node], "f", 100, 100, test.duration); served != 100 || time.Since(start) > 5*time.Minute {
					t.Errorf("served %d of 100 cheap requests in %v of simulated time", served, time.Since(start))
				}
				if served := <-streams; served != test.streams {
					t.Errorf("served %d of %d streams", served, test.streams)
				}
			})
		})
	}
}

// TestThrottledFunctionIsServedAgainOnceBudgetHasAccrued checks that the first request after a pause can use the money that has accrued.
func TestThrottledFunctionIsServedAgainOnceBudgetHasAccrued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, time.Now(), "fra-1")
		m := fuelBudget("f", "1000")
		m.Budget.Then = perigee.BudgetThrottle
		nodes := c.spenders(m)
		defer c.run(nodes)()
		n := nodes["fra-1"]
		c.burst(n, "f", 1, 800_010, 0)
		if c.burst(n, "f", 1, 1, 0) != 0 {
			t.Error("a request above the throttled limit was served")
		}
		time.Sleep(10 * time.Minute)
		if c.burst(n, "f", 1, 1, 0) != 1 {
			t.Error("a request was rejected after the limit had risen")
		}
	})
}

func TestFailedRolloutKeepsBudgetOfServingRevision(t *testing.T) {
	c := newCluster(t, time.Now(), "fra-1")
	view := viewOf(perigee.Manifest{Name: "f"})
	view.Desired.Functions["f"].Kept = []*perigee.Revision{{Manifest: fuelBudget("f", "1")}}
	b := c.spender("fra-1", view)
	if b.For("f") != nil {
		t.Error("the budget of a replaced revision applies")
	}
	b.Serving = func(_ *perigee.View, fn *perigee.Function) *perigee.Revision { return fn.Kept[0] }
	if b.Refresh(time.Now()); b.For("f") == nil {
		t.Error("the budget of the serving revision does not apply")
	}
}

// The test ends before the first periodic refresh.
func TestBudgetAppliesFromFirstRequestAfterDeploy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, time.Now(), "fra-1")
		var view atomic.Pointer[perigee.View]
		view.Store(viewOf())
		b := c.spender("fra-1", view.Load())
		b.View = view.Load
		defer c.run(map[perigee.NodeID]*Budgets{"fra-1": b})()
		synctest.Wait()
		began := time.Now()
		for _, deploy := range []struct {
			amount perigee.Amount
			want   int
		}{{"5", 5}, {"8", 3}, {"", 20}, {"10", 0}} {
			view.Store(viewOf(perigee.Manifest{Name: "f", Budget: perigee.Budget{Amount: deploy.amount, Price: perigee.Prices{Requests: "1"}}}))
			admitted := 0
			for range 20 {
				if s, err := b.For("f").Begin(t.Context(), nil); err == nil {
					admitted++
					c.nodes["fra-1"].table.Add(usage.Key{Function: "f"}, &usage.Counts{Requests: 1}, time.Now())
					s.Add(&usage.Counts{Requests: 1})
					s.End()
				}
			}
			if admitted != deploy.want {
				t.Errorf("amount %q admitted %d requests, want %d", deploy.amount, admitted, deploy.want)
			}
			time.Sleep(time.Millisecond)
		}
		if waited := time.Since(began); waited >= time.Second {
			t.Errorf("the requests waited for %v", waited)
		}
	})
}
