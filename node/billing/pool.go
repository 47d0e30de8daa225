package billing

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// localBudget is this node's state for one budget.
type localBudget struct {
	id              budgetID
	config          *perigee.Budget
	prices          unitPrices
	allowance       *Allowance
	refillRequested chan struct{} // signals that the coordinator should be contacted

	fallbackAllowance float64 // amount to spend while the coordinator is unreachable: an equal share of the remaining budget

	mu     sync.Mutex // guards ledger
	ledger Ledger
}

func newLocalBudget(id budgetID, terms *perigee.Budget, self perigee.NodeID, rows map[perigee.NodeID][]usage.Span) *localBudget {
	p := &localBudget{
		id:              id,
		config:          terms,
		prices:          newUnitPrices(&terms.Price),
		refillRequested: make(chan struct{}, 1),
		ledger:          Ledger{},
	}
	for node, rows := range rows {
		spent := 0.0
		for i := range rows {
			if r := &rows[i]; id.functionOrAccount() == "function "+r.Function || id.functionOrAccount() == "account "+r.Account {
				spent += p.prices.cost(&r.Counts)
			}
		}
		p.ledger[node] = Entry{Spent: spent, Allowed: spent}
	}
	p.allowance = NewAllowance(p.ledger[self].Spent, terms.Then == perigee.BudgetWarn, p.requestRefill)
	p.allowance.Set(terms.Amount.Float(), 1)
	p.allowance.SetMinCost(p.prices.perRequest)
	return p
}

func (p *localBudget) requestRefill() {
	select {
	case p.refillRequested <- struct{}{}:
	default:
	}
}

// maintainAllowance contacts the coordinator whenever the local allowance runs low, one request at a time.
func (b *Budgets) maintainAllowance(ctx context.Context, p *localBudget) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.refillRequested:
		}
		if err := b.requestAllowance(ctx, p); err != nil && ctx.Err() == nil {
			b.Log.Debug("failed to request this node's share of a budget from the node that coordinates it", "budget", p.id.Name, "err", err)
			p.allowance.Allow(p.fallbackAllowance)
			backoff.Sleep(ctx, 200*time.Millisecond)
			p.requestRefill()
		}
	}
}

// allowanceRequest is a node's request to a budget's coordinator.
type allowanceRequest struct {
	BudgetID budgetID       `json:"pool"`
	Limit    float64        `json:"limit"`  // current limit; below Amount for a throttling budget
	Amount   float64        `json:"amount"` // limit for the whole month
	Soft     bool           `json:"soft"`
	Question SpendingReport `json:"question"`
}

func (b *Budgets) requestAllowance(ctx context.Context, p *localBudget) error {
	now := time.Now()
	nodes := aliveNodeIDs(b.Members())
	amount := p.config.Amount.Float()
	limit := spendingLimitAt(p.config, now)
	p.allowance.Set(limit, len(nodes))
	q := allowanceRequest{
		BudgetID: p.id,
		Limit:    limit,
		Amount:   amount,
		Soft:     p.config.Then == perigee.BudgetWarn,
		Question: p.allowance.Question(now),
	}
	if p.fallbackAllowance == 0 {
		p.updateFallbackAllowance(b.Self, limit, len(nodes))
	}
	entries, err := allowanceMethod.Call(ctx, b.caller(), budgetCoordinator(p.id, nodes), q, b.serveAllowance)
	if err != nil {
		return err
	}
	p.mu.Lock()
	p.ledger.Merge(entries)
	p.mu.Unlock()
	p.allowance.Answer(&q.Question, entries[b.Self])
	p.updateFallbackAllowance(b.Self, limit, len(nodes))
	return nil
}

// coordinatorTimeout limits a call to the node that coordinates a budget. It is shorter than the time that client
// requests wait for the result.
const coordinatorTimeout = 1500 * time.Millisecond

// updateFallbackAllowance recomputes the allowance to use while the coordinator is unreachable.
func (p *localBudget) updateFallbackAllowance(self perigee.NodeID, limit float64, nodes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	own := p.allowance.Entry()
	p.ledger[self] = own
	p.fallbackAllowance = max(own.Spent, own.Allowed) + max(0, limit-p.ledger.Taken())/float64(max(1, nodes))
}
