package billing

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

// ledgerCopy is one node's copy of a budget's ledger.
type ledgerCopy struct {
	BudgetID budgetID       `json:"pool"`
	Terms    perigee.Budget `json:"terms"`
	Entries  Ledger         `json:"entries"`
}

func (b *Budgets) ledgerCopies() []ledgerCopy {
	b.mu.Lock()
	pools := slices.Collect(maps.Values(b.localBudgets))
	b.mu.Unlock()
	out := make([]ledgerCopy, len(pools))
	for i, p := range pools {
		out[i] = ledgerCopy{p.id, *p.config, b.localLedger(p.id)}
	}
	return out
}

// statesByID asks all nodes how much of each budget is spent.
func (b *Budgets) statesByID(ctx context.Context) map[budgetID]admin.BudgetState {
	books, terms := map[budgetID]Ledger{}, map[budgetID]perigee.Budget{}
	for a := range ledgerCopiesMethod.CallAll(ctx, b.caller(), b.Members(), peercall.None{}, b.serveLedgerCopies) {
		if a.Err != nil {
			b.Log.Debug("failed to fetch budget spending from a peer", "peer", a.From.ID, "err", a.Err)
		}
		for _, ledgerCopy := range a.Reply {
			if books[ledgerCopy.BudgetID] == nil {
				books[ledgerCopy.BudgetID], terms[ledgerCopy.BudgetID] = Ledger{}, ledgerCopy.Terms
			}

			// A node's own entry is newer than a copy with the same sequence number.
			if own, ok := ledgerCopy.Entries[a.From.ID]; ok {
				own.Seq++
				ledgerCopy.Entries[a.From.ID] = own
			}
			books[ledgerCopy.BudgetID].Merge(ledgerCopy.Entries)
		}
	}

	out := map[budgetID]admin.BudgetState{}
	for id, book := range books {
		out[id] = admin.BudgetState{Budget: id.functionOrAccount(), Month: id.Month, Terms: terms[id], Spent: book.spent()}
	}
	return out
}

func (b *Budgets) serveLedgerCopies(context.Context, perigee.NodeClaims, peercall.None) ([]ledgerCopy, error) {
	return b.ledgerCopies(), nil
}

// States asks all nodes how much of each budget is spent.
func (b *Budgets) States(ctx context.Context) []admin.BudgetState {
	byID := b.statesByID(ctx)
	out := slices.AppendSeq([]admin.BudgetState{}, maps.Values(byID))
	slices.SortFunc(out, func(a, b admin.BudgetState) int {
		return cmp.Or(cmp.Compare(a.Budget, b.Budget), cmp.Compare(a.Month, b.Month),
			cmp.Compare(a.Terms.Amount.Float(), b.Terms.Amount.Float()), cmp.Compare(a.Terms.Then, b.Terms.Then), cmp.Compare(a.Spent, b.Spent))
	})
	return out
}

// spentFraction is the part of a budget from which it counts as spent. Nodes refuse requests slightly before the end,
// because each of them holds a part of the remainder. The alert PerigeeBudgetSpent has the same threshold.
const spentFraction = 0.99

// Spent returns the spent budget of each function that has one. Of several, it prefers one that stops the function.
func (b *Budgets) Spent(ctx context.Context) map[string]admin.BudgetState {
	meters := b.meters.Load()
	if meters == nil || len(*meters) == 0 {
		return nil
	}
	byID := b.statesByID(ctx)
	out := map[string]admin.BudgetState{}
	for function, meter := range *meters {
		for _, p := range meter.enforcedBudgets {
			s, amount := byID[p.id], p.config.Amount.Float()
			s.Terms = *p.config // another node may not have seen the latest deploy
			_, found := out[function]
			spent := s.Spent > spentFraction*amount || s.Spent+p.prices.perRequest > amount/spentFraction
			if spent && (!found || cmp.Or(s.Terms.Then, perigee.BudgetStop) == perigee.BudgetStop) {
				out[function] = s
			}
		}
	}
	return out
}
