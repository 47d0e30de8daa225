package billing

import (
	"context"
	"slices"

	"github.com/perigee-edge/perigee/node/admin"
)

// Coordinated returns the budgets that this node coordinates, without asking other nodes. Their spending is as of each
// node's last report. If an account has several budgets, all but the lowest have a suffix in their name.
func (b *Budgets) Coordinated(ctx context.Context) (states []admin.BudgetState) {
	alive := aliveNodeIDs(b.Members())
	copies := slices.DeleteFunc(b.ledgerCopies(), func(c ledgerCopy) bool { return budgetCoordinator(c.BudgetID, alive) != b.Self })
	for _, c := range copies {
		own := c.Entries[b.Self]
		b.mu.Lock()
		ledger := b.coordinatedLedgers[c.BudgetID]
		b.mu.Unlock()
		if ledger != nil {
			select {
			case ledger.lock <- struct{}{}:
			case <-ctx.Done():
				continue
			}
			c.Entries.Merge(ledger.spendingByNode)
			<-ledger.lock
		}
		c.Entries[b.Self] = own
		states = append(states, admin.BudgetState{Budget: c.BudgetID.Name, Month: c.BudgetID.Month, Terms: c.Terms, Spent: c.Entries.spent()})
	}
	return states
}
