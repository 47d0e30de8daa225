package billing

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/budget"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/usage"
)

// pool is this node's state for one budget.
type pool struct {
	id    poolID
	terms *perigee.Budget
	rates rates
	purse *budget.Purse
	wake  chan struct{} // signals that the coordinator should be contacted

	fallback float64 // allowance while the coordinator is unreachable: an equal share of the balance

	mu    sync.Mutex // guards known
	known budget.Book
}

func newPool(id poolID, terms *perigee.Budget, self perigee.NodeID, rows map[perigee.NodeID][]usage.Span) *pool {
	p := &pool{id: id, terms: terms, rates: ratesOf(&terms.Price), wake: make(chan struct{}, 1), known: budget.Book{}}
	for node, rows := range rows {
		spent := 0.0
		for i := range rows {
			if r := &rows[i]; id.subject() == "function "+r.Function || id.subject() == "account "+r.Account {
				spent += p.rates.cost(&r.Counts)
			}
		}
		p.known[node] = budget.Entry{Spent: spent, Allowed: spent}
	}
	p.purse = budget.NewPurse(p.known[self].Spent, terms.Then == perigee.BudgetWarn, p.ask)
	p.purse.Set(terms.Amount.Float(), 1)
	p.purse.SetMinCost(p.rates.request)
	return p
}

func (p *pool) ask() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// maintainAllowance contacts the coordinator whenever the purse needs it, one request at a time.
func (b *Budgets) maintainAllowance(ctx context.Context, p *pool) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.wake:
		}
		if err := b.requestAllowance(ctx, p); err != nil && ctx.Err() == nil {
			b.Log.Debug("request budget allowance", "budget", p.id.Name, "err", err)
			p.purse.Allow(p.fallback)
			control.Pause(ctx, 200*time.Millisecond)
			p.ask()
		}
	}
}

// allowanceRequest is a node's request to a budget's coordinator.
type allowanceRequest struct {
	Pool     poolID          `json:"pool"`
	Limit    float64         `json:"limit"`  // current limit; below Amount for a throttling budget
	Amount   float64         `json:"amount"` // limit for the whole month
	Soft     bool            `json:"soft"`
	Question budget.Question `json:"question"`
}

func (b *Budgets) requestAllowance(ctx context.Context, p *pool) error {
	now := time.Now()
	nodes := alive(b.Members())
	amount := p.terms.Amount.Float()
	limit := limitAt(p.terms, now)
	p.purse.Set(limit, len(nodes))
	q := allowanceRequest{Pool: p.id, Limit: limit, Amount: amount, Soft: p.terms.Then == perigee.BudgetWarn, Question: p.purse.Question(now)}
	if p.fallback == 0 {
		p.updateFallback(b.Self, limit, len(nodes))
	}
	home := coordinatorOf(p.id, nodes)
	var entries budget.Book
	if home == b.Self {
		entries = b.grant(ctx, b.Self, &q)
	} else {
		ctx, cancel := context.WithTimeout(ctx, coordinatorTimeout)
		defer cancel()
		if err := post(ctx, b.To(home), "/budget/ask", &q, &entries); err != nil {
			return err
		}
	}
	p.mu.Lock()
	p.known.Merge(entries)
	p.mu.Unlock()
	p.purse.Answer(&q.Question, entries[b.Self])
	p.updateFallback(b.Self, limit, len(nodes))
	return nil
}

// coordinatorTimeout is the timeout for the coordinator. It is shorter than the time that requests wait for an allowance.
const coordinatorTimeout = 1500 * time.Millisecond

// updateFallback recomputes the allowance to use while the coordinator is unreachable.
func (p *pool) updateFallback(self perigee.NodeID, limit float64, nodes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	own := p.purse.Entry()
	p.known[self] = own
	p.fallback = max(own.Spent, own.Allowed) + max(0, limit-p.known.Taken())/float64(max(1, nodes))
}
