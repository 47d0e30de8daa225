package billing

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/peercall"
)

// Budgets enforces the monthly budgets that manifests declare for functions and accounts.
type Budgets struct {
	Self    perigee.NodeID
	Kept    *usage.History // supplies the spending from before this process started
	Members func() []gossip.Member
	View    func() *perigee.View
	To      func(perigee.NodeID) http.RoundTripper // returns the transport for requests to another node
	Log     *slog.Logger

	// Serving returns the revision whose budget applies, which is not the live one after a failed rollout. If it is nil,
	// the live revision is used.
	Serving func(*perigee.View, *perigee.Function) *perigee.Revision
	// Covers reports whether an account budget deployed by author may stop a function. If it is nil, every budget may.
	Covers func(author perigee.KeyID, account, function string) bool

	meters atomic.Pointer[map[string]*Meter] // keyed by function name; functions without a budget have no entry

	desired atomic.Pointer[perigee.Desired] // the state that meters reflects
	stopped atomic.Bool                     // a new budget would get no allowance any more

	refreshMu                 sync.Mutex // held during Refresh; guards its last inputs
	month                     string
	billedRevisionsByFunction map[string]*perigee.Revision

	mu                 sync.Mutex                // guards all below
	localBudgets       map[budgetID]*localBudget // only Refresh modifies it
	coordinatedLedgers map[budgetID]*coordinatorLedger
	budgetsChanged     chan struct{} // wakes Run; nil until that starts
}

// budgetID names a budget in a month.
type budgetID struct {
	Name  string `json:"name"`  // "function shop" or "account shop"
	Month string `json:"month"` // 2026-12
}

// budgetNameSeparator precedes the digest that distinguishes several budgets of one account in budgetID.Name.
const budgetNameSeparator = " #"

// functionOrAccount returns the function or account that the budget limits, such as "account shop".
func (id budgetID) functionOrAccount() string {
	subject, _, _ := strings.Cut(id.Name, budgetNameSeparator)
	return subject
}

// The calls between the nodes that share budgets.
var (
	allowanceMethod    = peercall.Method[allowanceRequest, Ledger]{Route: "POST /budget/ask", Timeout: coordinatorTimeout}
	ledgerMethod       = peercall.Method[ledgerRequest, Ledger]{Route: "POST /budget/known", Timeout: peerTimeout}
	ledgerCopiesMethod = peercall.Method[peercall.None, []ledgerCopy]{Route: "GET /budget"}
)

// Control registers the routes that other nodes call.
func (b *Budgets) Control(mux *http.ServeMux) {
	allowanceMethod.Handle(mux, b.serveAllowance)
	ledgerMethod.Handle(mux, b.mergeLedger)
	ledgerCopiesMethod.Handle(mux, b.serveLedgerCopies)
}

func (b *Budgets) caller() peercall.Caller {
	return peercall.Caller{Self: perigee.NodeClaims{ID: b.Self}, Control: b.To}
}

// Run keeps this node supplied with allowances, its shares of each budget, until ctx is canceled.
func (b *Budgets) Run(ctx context.Context) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var all sync.WaitGroup
	defer all.Wait()
	running := map[*localBudget]context.CancelFunc{}
	defer b.stopped.Store(true)

	changed := make(chan struct{}, 1)
	b.mu.Lock()
	b.budgetsChanged = changed
	b.mu.Unlock()

	var nodes []perigee.NodeID
	for ticked := true; ; {
		now := time.Now()
		b.Refresh(now)

		before := nodes
		nodes = aliveNodeIDs(b.Members())
		b.mu.Lock()
		pools := maps.Clone(b.localBudgets)
		if !slices.Equal(nodes, before) { // drop the ledgers that another node now coordinates
			maps.DeleteFunc(b.coordinatedLedgers, func(id budgetID, _ *coordinatorLedger) bool { return budgetCoordinator(id, nodes) != b.Self })
		}
		b.mu.Unlock()

		// Each current budget has one goroutine. Refresh replaces a budget when its terms or the month change.
		for _, p := range pools {
			if running[p] == nil {
				ctx, cancel := context.WithCancel(ctx)
				running[p] = cancel
				all.Go(func() { b.maintainAllowance(ctx, p) })
				if p.allowance.Entry().Spent > 0 {
					p.requestRefill() // request more allowance now, so that the next request does not have to wait
				}
			}

			// Look expects one call per second. It reports whether the coordinator needs a report: an idle node has given up
			// its surplus, requests lack allowance, or the node has overspent. requestRefill has that report sent.
			if ticked && p.allowance.Look() {
				p.requestRefill()
			}
		}
		for p, cancel := range running {
			if pools[p.id] != p {
				cancel()
				delete(running, p)
			}
		}

		select {
		case <-ctx.Done():
			for _, cancel := range running {
				cancel()
			}
			return nil
		case <-changed:
			ticked = false
		case <-tick.C:
			ticked = true
		}
	}
}

// mergeLedger merges the spending entries that a peer sent into this node's copy of a budget's ledger, and returns the
// entries of that copy.
func (b *Budgets) mergeLedger(_ context.Context, _ perigee.NodeClaims, q ledgerRequest) (Ledger, error) {
	b.mu.Lock()
	p := b.localBudgets[q.BudgetID]
	b.mu.Unlock()
	if p != nil {
		p.mu.Lock()
		p.ledger.Merge(q.KnownEntries)
		p.mu.Unlock()
		if q.ReleaseAllowance {
			p.allowance.Release(time.Now())
		}
	}
	return b.localLedger(q.BudgetID), nil
}

// ledgerRequest requests a node's copy of a budget's ledger, and optionally sends it newer entries.
type ledgerRequest struct {
	BudgetID         budgetID `json:"pool"`
	KnownEntries     Ledger   `json:"tells"`
	ReleaseAllowance bool     `json:"release,omitempty"` // give up unused allowance first
}

// localLedger returns this node's copy of a budget's per-node spending entries, after updating the entry for this node.
func (b *Budgets) localLedger(id budgetID) Ledger {
	b.mu.Lock()
	p := b.localBudgets[id]
	b.mu.Unlock()
	if p == nil {
		return Ledger{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	out := p.ledger.Clone()
	out[b.Self] = p.allowance.Entry()
	return out
}

// spendingLimitAt returns the amount that may be spent by now. A throttling budget releases its last fifth over the month.
func spendingLimitAt(t *perigee.Budget, now time.Time) float64 {
	if t.Then != perigee.BudgetThrottle {
		return t.Amount.Float()
	}
	from, to := monthBounds(now)
	return t.Amount.Float() * (0.8 + 0.2*float64(now.Sub(from))/float64(to.Sub(from)))
}

func monthBounds(now time.Time) (from, to time.Time) {
	now = now.UTC()
	from = time.Date(now.Year(), now.Month(), 1, 0, 0, 0, 0, time.UTC)
	return from, from.AddDate(0, 1, 0)
}

// Settle stops enforcing budgets. It is called during an upgrade, once the new process manages the allowances.
func (b *Budgets) Settle() {
	b.stopped.Store(true)
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.localBudgets {
		p.allowance.Soften()
	}
}
