package billing

import (
	"context"
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/budget"
	"github.com/perigee-edge/perigee/usage"
)

// Meter holds the requests of a function to its budget, and to that of its account.
type Meter struct {
	pools     []*pool
	countOnly []*pool // account budgets whose authors may not stop this function
}

// For returns the meter of a function; nil = it has no budget.
func (b *Budgets) For(function string) *Meter {
	if m := b.meters.Load(); m != nil {
		return (*m)[function]
	}
	return nil
}

// SpentError says that a request can't run before a budget has more.
type SpentError struct {
	Budget string // "function shop" or "account shop"
	Amount perigee.Amount
}

func (e *SpentError) Error() string {
	return fmt.Sprintf("the budget of %s, %s a month, is spent", e.Budget, e.Amount)
}

// Spending is what a request costs. The nil Spending costs nothing.
type Spending struct {
	meter    *Meter
	reserved []float64
	spent    []float64
}

// Begin lets a request begin, or returns a SpentError. It calls waits, if there is one, before it waits for another node.
func (m *Meter) Begin(ctx context.Context, waits func()) (*Spending, error) {
	if m == nil {
		return nil, nil
	}
	s := &Spending{meter: m, spent: make([]float64, len(m.pools))}
	for _, p := range m.pools {
		r, err := p.purse.Take(ctx, waits)
		if err != nil {
			copy(s.spent, s.reserved) // a request that never ran must not lower the cost estimates
			s.End()
			if errors.Is(err, budget.ErrSpent) {
				err = &SpentError{p.id.subject(), p.terms.Amount}
			}
			return nil, err
		}
		s.reserved = append(s.reserved, r)
	}
	return s, nil
}

// Add counts a part of what the request used.
func (s *Spending) Add(c *usage.Counts) {
	if s == nil {
		return
	}
	for i, p := range s.meter.pools {
		cost := p.rates.cost(c)
		s.spent[i] += cost
		p.purse.Spend(cost)
	}
	for _, p := range s.meter.countOnly {
		p.purse.Spend(p.rates.cost(c))
	}
}

// End says that the request has ended.
func (s *Spending) End() {
	if s == nil {
		return
	}
	for i, r := range s.reserved {
		s.meter.pools[i].purse.Give(r, s.spent[i])
	}
}

// rates are prices in numbers: a brake may be off by one part in 10^15, as a bill may not.
type rates struct{ request, fuel, pageMicro, byteIn, byteOut float64 }

func ratesOf(p *perigee.Prices) rates {
	return rates{p.Requests.Float(), p.Fuel.Float(), p.GiBSeconds.Float() / (16384 * 1e6), p.GBIn.Float() / 1e9, p.GBOut.Float() / 1e9}
}

func (r *rates) cost(c *usage.Counts) float64 {
	return r.request*float64(c.Requests) + r.fuel*float64(c.Fuel) + r.pageMicro*float64(c.PageMicros) +
		r.byteIn*float64(c.BytesIn) + r.byteOut*float64(c.BytesOut)
}
