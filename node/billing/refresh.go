package billing

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// Refresh applies changed manifests and starts new budgets when the month changes. Run calls it every second, and For
// calls it if a request arrives first.
func (b *Budgets) Refresh(now time.Time) {
	b.refreshMu.Lock()
	defer b.refreshMu.Unlock()
	v := b.View()

	// For skips Refresh once it sees this state, so it is published only after the meters.
	defer b.desired.Store(v.Desired)

	from, to := monthBounds(now)
	month, revisions := from.Format("2006-01"), b.billedRevisions(v)
	if month == b.month && maps.Equal(revisions, b.billedRevisionsByFunction) {
		return
	}
	b.month, b.billedRevisionsByFunction = month, revisions

	pools := map[budgetID]*localBudget{}
	var rows map[perigee.NodeID][]usage.Span // read at most once
	poolFor := func(name string, terms *perigee.Budget) *localBudget {
		id := budgetID{name, month}
		p := cmp.Or(pools[id], b.localBudgets[id])
		if p == nil || *p.config != *terms {
			if rows == nil {
				rows = b.recordedUsage(now, from, to)
			}
			p = newLocalBudget(id, terms, b.Self, rows) // starts with the month's usage so far, at the prices of these terms
		}
		pools[id] = p
		return p
	}

	accounts, meters := accountBudgets(revisions), map[string]*Meter{}
	for name, rev := range revisions {
		m, meter := &rev.Manifest, &Meter{}
		if m.Budget.Amount != "" && m.Budget.For != perigee.BudgetAccount {
			meter.enforcedBudgets = append(meter.enforcedBudgets, poolFor("function "+name, &m.Budget))
		}

		// An account's budget counts the costs of all its functions, but stops only those that one of its deployers may
		// stop.
		covers := func(author perigee.KeyID) bool { return b.Covers == nil || b.Covers(author, m.Account, name) }
		for _, a := range accounts[m.Account] {
			if p := poolFor(a.name, a.terms); slices.ContainsFunc(a.deployerKeys, covers) {
				meter.enforcedBudgets = append(meter.enforcedBudgets, p)
			} else {
				meter.unenforcedBudgets = append(meter.unenforcedBudgets, p)
			}
		}

		if len(meter.enforcedBudgets)+len(meter.unenforcedBudgets) > 0 {
			meters[name] = meter
		}
	}

	b.mu.Lock()
	b.localBudgets = pools
	select {
	case b.budgetsChanged <- struct{}{}:
	default:
	}
	b.mu.Unlock()
	b.meters.Store(&meters)
}

// billedRevisions returns the serving revision of each function that has an account or a budget.
func (b *Budgets) billedRevisions(v *perigee.View) map[string]*perigee.Revision {
	out := map[string]*perigee.Revision{}
	for name, fn := range v.Desired.Functions {
		rev := fn.Live
		if b.Serving != nil && mayBeBilled(fn) {
			rev = b.Serving(v, fn)
		}
		if isBilled(rev) {
			out[name] = rev
		}
	}
	return out
}

func isBilled(r *perigee.Revision) bool {
	return r.Manifest.Account != "" || r.Manifest.Budget.Amount != ""
}

// mayBeBilled reports whether a budget could apply to a function, whichever of its revisions is serving. fn may be nil.
func mayBeBilled(fn *perigee.Function) bool {
	return fn != nil && (isBilled(fn.Live) || slices.ContainsFunc(fn.Kept, isBilled))
}

// accountBudget is a budget that one or more functions declare for their account.
type accountBudget struct {
	name         string // used as budgetID.Name
	terms        *perigee.Budget
	deployerKeys []perigee.KeyID
}

// accountBudgets returns the distinct budgets of each account, lowest amount first.
//
// The lowest budget has the name "account NAME", under which nodes keep its ledger. The other names end in a digest of the terms.
func accountBudgets(revisions map[string]*perigee.Revision) map[string][]*accountBudget {
	var declaring []*perigee.Revision
	for _, rev := range revisions {
		if m := &rev.Manifest; m.Account != "" && m.Budget.Amount != "" && m.Budget.For == perigee.BudgetAccount {
			declaring = append(declaring, rev)
		}
	}
	slices.SortFunc(declaring, func(a, b *perigee.Revision) int {
		x, y := &a.Manifest, &b.Manifest
		return cmp.Or(cmp.Compare(x.Budget.Amount.Float(), y.Budget.Amount.Float()), cmp.Compare(x.Name, y.Name))
	})
	out, byTerms := map[string][]*accountBudget{}, map[string]*accountBudget{}
	for _, rev := range declaring {
		account, t := rev.Manifest.Account, &rev.Manifest.Budget
		key := fmt.Sprintf("%s %g %s %q", account, t.Amount.Float(), cmp.Or(t.Then, perigee.BudgetStop),
			[]perigee.Amount{t.Price.Requests, t.Price.Fuel, t.Price.GiBSeconds, t.Price.GBIn, t.Price.GBOut})
		a := byTerms[key]
		if a == nil {
			a = &accountBudget{name: "account " + account, terms: t}
			if len(out[account]) > 0 {
				a.name += budgetNameSeparator + digest.Sum([]byte(key)).Short()
			}
			byTerms[key], out[account] = a, append(out[account], a)
		}
		a.deployerKeys = append(a.deployerKeys, rev.Author)
	}
	return out
}

// recordedUsage returns this month's locally stored usage, by the node that recorded it.
func (b *Budgets) recordedUsage(now, from, to time.Time) map[perigee.NodeID][]usage.Span {
	out := map[perigee.NodeID][]usage.Span{}
	var own usage.Sums
	_, err := b.Kept.Own(&own, now, from, to)
	out[b.Self] = own.Rows()
	nodes, err2 := b.Kept.Nodes()
	for _, node := range nodes {
		if node == b.Self {
			continue
		}
		var sums usage.Sums
		names, err := b.Kept.Names(node, from, to)
		if err == nil {
			err = b.Kept.Add(&sums, node, names)
		}
		if err != nil {
			b.Log.Warn("failed to read the recorded usage for budgets", "node", node, "err", err)
		}
		out[node] = sums.Rows()
	}
	if err := errors.Join(err, err2); err != nil {
		b.Log.Warn("failed to read the recorded usage for budgets", "err", err)
	}
	return out
}
