package billing

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// spenders adds budget enforcement to the nodes of a cluster whose functions have the given manifests.
func (c *cluster) spenders(manifests ...perigee.Manifest) map[perigee.NodeID]*Budgets {
	view := viewOf(manifests...)
	out := map[perigee.NodeID]*Budgets{}
	for id := range c.nodes {
		out[id] = c.spender(id, view)
	}
	return out
}

func viewOf(manifests ...perigee.Manifest) *perigee.View {
	view := &perigee.View{Desired: &perigee.Desired{Functions: map[string]*perigee.Function{}}}
	for _, m := range manifests {
		view.Desired.Functions[m.Name] = &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}}
	}
	return view
}

func (c *cluster) spender(id perigee.NodeID, view *perigee.View) *Budgets {
	m := c.nodes[id]
	b := &Budgets{
		Self: id, Kept: m.Kept, Members: c.members, View: func() *perigee.View { return view }, To: func(to perigee.NodeID) http.RoundTripper { return c.from(id, to) }, Log: slog.New(slog.DiscardHandler),
	}
	m.serve()
	b.Control(m.mux.Load())
	b.Refresh(time.Now())
	return b
}

// run runs the nodes' budget loops until the returned function is called.
func (c *cluster) run(nodes map[perigee.NodeID]*Budgets) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var all sync.WaitGroup
	for _, b := range nodes {
		all.Go(func() { _ = b.Run(ctx) })
	}
	return func() {
		cancel()
		all.Wait()
	}
}

func fuelBudget(name string, amount perigee.Amount) perigee.Manifest {
	return perigee.Manifest{Name: name, Budget: perigee.Budget{Amount: amount, Price: perigee.Prices{Fuel: "0.001"}}}
}

// load sends requests to a function for a while, and returns the fuel used. Each request takes 20 ms and 1000 fuel on
// average.
func (c *cluster) load(b *Budgets, function string, each time.Duration, n int) (fuel uint64) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for range n {
		time.Sleep(each)
		all.Go(func() {
			s, err := b.For(function).Begin(c.t.Context(), nil)
			if spent := (*SpentError)(nil); errors.As(err, &spent) {
				return
			} else if err != nil {
				c.t.Error(err)
				return
			}
			time.Sleep(20 * time.Millisecond)
			used := usage.Counts{Requests: 1, Fuel: 500 + rand.Uint64N(1000)}
			c.nodes[b.Self].table.Add(usage.Key{Function: function}, &used, time.Now())
			s.Add(&used)
			s.End()
			mu.Lock()
			defer mu.Unlock()
			fuel += used.Fuel
		})
	}
	all.Wait()
	return fuel
}

// A guest's background work is charged from its own goroutine while the request ends. The race detector checks this.
func TestSpendingCanBeChargedWhileRequestEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, time.Now(), "fra-1")
		nodes := c.spenders(fuelBudget("f", "600"))
		stop := c.run(nodes)
		defer stop()
		s, err := nodes["fra-1"].For("f").Begin(t.Context(), nil)
		if err != nil || s == nil {
			t.Fatalf("Begin returned %v, %v", s, err)
		}
		var background sync.WaitGroup
		background.Go(func() { s.Add(&usage.Counts{Fuel: 1000}) })
		s.End()
		background.Wait()
	})
}

// Each node, including the budget's coordinator, is restarted in turn under load. No node's spending may be forgotten.
func TestBudgetSpendingIsRememberedAcrossNodeRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, time.Now(), "fra-1", "wdc-1", "syd-1")
		c.latency = 20 * time.Millisecond
		view := viewOf(fuelBudget("f", "600"))
		ids := []perigee.NodeID{"fra-1", "wdc-1", "syd-1"}
		nodes, stops := map[perigee.NodeID]*Budgets{}, map[perigee.NodeID]func(){}
		start := func(id perigee.NodeID) {
			c.nodes[id].down.Store(false)
			nodes[id] = c.spender(id, view)
			stops[id] = c.run(map[perigee.NodeID]*Budgets{id: nodes[id]})
		}
		for _, id := range ids {
			start(id)
		}
		sum := uint64(0)
		for i, id := range slices.Concat(ids, ids) {
			sum += c.load(nodes[id], "f", 25*time.Millisecond, 50)
			c.nodes[id].down.Store(true)
			stops[id]()
			sum += c.load(nodes[ids[(i+1)%3]], "f", 10*time.Millisecond, 100)
			start(id)
		}
		for _, stop := range stops {
			stop()
		}
		if spent := float64(sum) / 1000 / 600 * 100; spent < 95 || spent > 105 {
			t.Errorf("%.1f %% of the budget were spent", spent)
		}
	})
}

func TestThrottledBudgetReleasesSpendingGraduallyOverMonth(t *testing.T) {
	noon := time.Date(2026, 11, 16, 0, 0, 0, 0, time.UTC)
	for then, want := range map[string]float64{perigee.BudgetStop: 200, perigee.BudgetThrottle: 180, perigee.BudgetWarn: 200, "": 200} {
		if got := spendingLimitAt(&perigee.Budget{Amount: "200", Then: then}, noon); got != want {
			t.Errorf("%q: %v in the middle of the month, want %v", then, got, want)
		}
	}
}

// The coordinator stops responding but is not yet considered dead. The other nodes keep serving without exceeding the
// budget.
func TestBudgetIsNotExceededWhileCoordinatorIsUnresponsive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, time.Now(), "fra-1", "wdc-1", "syd-1")
		nodes := c.spenders(fuelBudget("f", "300"))
		stop := c.run(nodes)
		time.Sleep(time.Second)
		coordinator := budgetCoordinator(budgetID{"function f", time.Now().Format("2006-01")}, aliveNodeIDs(c.members()))
		c.silent.Store(coordinator)
		sum, first := uint64(0), uint64(0)
		for id, b := range nodes {
			if id != coordinator {
				if first = c.load(b, "f", 10*time.Millisecond, 300); first < 80_000 {
					t.Errorf("%s spent %d of its part of 100 without the home", id, first/1000)
				}
				sum += first
			}
		}
		c.silent.Store(perigee.NodeID(""))
		time.Sleep(5 * time.Second)
		for _, b := range nodes {
			sum += c.load(b, "f", 10*time.Millisecond, 300)
		}
		stop()
		if spent := float64(sum) / 1000 / 300 * 100; spent < 95 || spent > 105 {
			t.Errorf("%.1f %% of the budget were spent", spent)
		}
	})
}

// Two functions of one account request twice as much as their budget allows.
func TestExhaustedBudgetWarnsThrottlesOrStopsAsConfigured(t *testing.T) {
	for then, want := range map[string]float64{perigee.BudgetStop: 100, perigee.BudgetThrottle: 100, perigee.BudgetWarn: 200} {
		t.Run(then, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, to := monthBounds(time.Now())
				time.Sleep(time.Until(to) - time.Minute)
				c := newCluster(t, time.Now(), "fra-1")
				a, b := fuelBudget("a", "200"), perigee.Manifest{Name: "b", Account: "shop"}
				a.Account, a.Budget.For, a.Budget.Then = "shop", perigee.BudgetAccount, then
				nodes := c.spenders(a, b, perigee.Manifest{Name: "free"})
				stop := c.run(nodes)
				n := nodes["fra-1"]
				sum := c.load(n, "a", time.Millisecond, 100) + c.load(n, "b", time.Millisecond, 300)
				if spent := float64(sum) / 1000 / 200 * 100; spent < want*0.9 || spent > want*1.1 {
					t.Errorf("%.1f %% of the budget were spent, want %.0f %%", spent, want)
				}
				if n.For("free") != nil {
					t.Error("a function without a budget has a meter")
				}
				time.Sleep(time.Until(to) + time.Minute)
				if c.load(n, "b", time.Millisecond, 10) < 5000 {
					t.Error("there is no budget in the next month")
				}
				stop()
			})
		})
	}
}

// Requests worth 100 times the budget arrive within ten seconds at three nodes, mostly at one of them.
func TestRequestBurstDoesNotOverspendBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, time.Now(), "fra-1", "wdc-1", "syd-1")
		c.latency = 80 * time.Millisecond
		const amount = 1000
		nodes := c.spenders(fuelBudget("f", "1000"))
		stop := c.run(nodes)
		time.Sleep(2 * time.Second)
		sum, all := uint64(0), sync.WaitGroup{}
		var mu sync.Mutex
		for id, share := range map[perigee.NodeID]int{"fra-1": 90, "wdc-1": 9, "syd-1": 1} {
			all.Go(func() {
				n := amount * share
				used := c.load(nodes[id], "f", 10*time.Second/time.Duration(n), n)
				mu.Lock()
				defer mu.Unlock()
				sum += used
			})
		}
		all.Wait()
		stop()
		spent := float64(sum) / 1000 / amount * 100
		t.Logf("FIGURE budget_overshoot_pct %.2f", max(0, spent-100))
		t.Logf("FIGURE budget_unused_pct %.2f", max(0, 100-spent))
		if spent < 95 || spent > 105 {
			t.Errorf("%.1f %% of the budget were spent", spent)
		}
	})
}

// BenchmarkMeter measures the overhead of a budget per request.
func BenchmarkMeter(b *testing.B) {
	p := newLocalBudget(budgetID{}, &perigee.Budget{Amount: "1000000000", Price: perigee.Prices{Requests: "0.001", Fuel: "0.001"}}, "fra-1", nil)
	p.allowance.Set(1e9, 1)
	q := p.allowance.Question(time.Now())
	q.Allowed = 1e12
	p.allowance.Answer(&q, q.Entry)
	m := &Meter{enforcedBudgets: []*localBudget{p}}
	used := usage.Counts{Requests: 1, Fuel: 1000}
	for b.Loop() {
		s, err := m.Begin(b.Context(), nil)
		if err != nil {
			b.Fatal(err)
		}
		s.Add(&used)
		s.End()
	}
}
