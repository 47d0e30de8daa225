package billing

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// Meter applies a function's own budget and its account's budgets to its requests.
type Meter struct {
	enforcedBudgets   []*localBudget
	unenforcedBudgets []*localBudget // account budgets that count this function's costs but may not block its requests
}

// For returns a function's meter, or nil if no budget applies. It reflects the current View, so a budget applies from a
// revision's first request.
func (b *Budgets) For(function string) *Meter {
	if last := b.desired.Load(); last != nil && last != b.View().Desired && !b.stopped.Load() {
		if !mayBeBilled(b.View().Desired.Functions[function]) {
			return nil // Refresh may read the disk, which must not delay other functions
		}
		b.Refresh(time.Now())
	}
	if m := b.meters.Load(); m != nil {
		return (*m)[function]
	}
	return nil
}

// SpentError reports that a request was rejected because a budget is spent.
type SpentError struct {
	Budget string // "function shop" or "account shop"
	Amount perigee.Amount
}

func (e *SpentError) Error() string {
	return fmt.Sprintf("the budget of %s, %s a month, is spent", e.Budget, e.Amount)
}

// Spending tracks the cost of one request. A nil Spending ignores all calls.
type Spending struct {
	meter             *Meter
	reservedPerBudget []float64

	mu             sync.Mutex // guards spentPerBudget; a guest may outlive its response, so Add may overlap End
	spentPerBudget []float64
}

// Begin reserves budget for a request, or returns a SpentError if a budget is used up. If it has to wait for the
// budget's coordinator, it first calls onWait, which may be nil.
func (m *Meter) Begin(ctx context.Context, onWait func()) (*Spending, error) {
	if m == nil {
		return nil, nil
	}
	s := &Spending{meter: m, spentPerBudget: make([]float64, len(m.enforcedBudgets))}
	for _, p := range m.enforcedBudgets {
		r, err := p.allowance.Take(ctx, onWait)
		if err != nil {
			copy(s.spentPerBudget, s.reservedPerBudget) // a request that never ran must not lower the cost estimates
			s.End()
			if errors.Is(err, ErrSpent) {
				err = &SpentError{p.id.functionOrAccount(), p.config.Amount}
			}
			return nil, err
		}
		s.reservedPerBudget = append(s.reservedPerBudget, r)
	}
	return s, nil
}

// Charge adds usage that has happened although Begin has not admitted it.
func (m *Meter) Charge(c *usage.Counts) {
	s := Spending{meter: m, spentPerBudget: make([]float64, len(m.enforcedBudgets))}
	s.Add(c)
}

// Add charges additional usage to the request's budgets.
func (s *Spending) Add(c *usage.Counts) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, p := range s.meter.enforcedBudgets {
		cost := p.prices.cost(c)
		s.spentPerBudget[i] += cost
		p.allowance.Spend(cost)
	}
	for _, p := range s.meter.unenforcedBudgets {
		p.allowance.Spend(p.prices.cost(c))
	}
}

// End releases the request's reservations.
func (s *Spending) End() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, r := range s.reservedPerBudget {
		s.meter.enforcedBudgets[i].allowance.Give(r, s.spentPerBudget[i])
	}
}

// unitPrices holds prices as floating-point numbers. Unlike a bill, a budget can tolerate rounding errors.
type unitPrices struct{ perRequest, perFuelUnit, perMemoryPageMicrosecond, perRequestByte, perResponseByte float64 }

func newUnitPrices(p *perigee.Prices) unitPrices {
	return unitPrices{p.Requests.Float(), p.Fuel.Float(), p.GiBSeconds.Float() / (16384 * 1e6), p.GBIn.Float() / 1e9, p.GBOut.Float() / 1e9}
}

func (r *unitPrices) cost(c *usage.Counts) float64 {
	return r.perRequest*float64(c.Requests) + r.perFuelUnit*float64(c.Fuel) + r.perMemoryPageMicrosecond*float64(c.PageMicros) +
		r.perRequestByte*float64(c.BytesIn) + r.perResponseByte*float64(c.BytesOut)
}
