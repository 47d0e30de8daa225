package billing

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/node/peercall"
)

// coordinatorLedger tracks a budget's spending on the coordinator, the one node that divides the budget among all
// nodes.
type coordinatorLedger struct {
	lock                   chan struct{}    // lock for the fields below; held during requests to peers
	membersAtLastSync      []perigee.NodeID // live members when the entries were last gathered
	spendingByNode         Ledger
	monthlyLimit           float64
	lastWarnedSpentPercent int // highest percentage that has been logged
}

// replicateLedger copies the ledger to the node that would become the coordinator after a failover.
func (b *Budgets) replicateLedger(ctx context.Context, id budgetID, entries Ledger, alive []perigee.NodeID) {
	next := budgetCoordinator(id, slices.DeleteFunc(slices.Clone(alive), func(node perigee.NodeID) bool { return node == b.Self }))
	if next == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := ledgerMethod.Send(ctx, b.To(next), ledgerRequest{BudgetID: id, KnownEntries: entries}); err != nil {
		b.Log.Debug("failed to replicate a budget's spending records", "peer", next, "err", err)
	}
}

// budgetCoordinator chooses a budget's coordinator by rendezvous hashing. It returns "" if no node is alive.
func budgetCoordinator(id budgetID, alive []perigee.NodeID) perigee.NodeID {
	if len(alive) == 0 {
		return ""
	}
	return slices.MaxFunc(alive, byWeight(id.Name))
}

// byWeight returns a function that compares nodes by their rendezvous hash for subject.
func byWeight(subject string) func(a, b perigee.NodeID) int {
	weight := func(node perigee.NodeID) uint64 {
		d := digest.Sum([]byte(subject + " " + string(node)))
		return binary.BigEndian.Uint64(d[:])
	}
	return func(a, b perigee.NodeID) int { return cmp.Compare(weight(a), weight(b)) }
}

func (b *Budgets) serveAllowance(ctx context.Context, from perigee.NodeClaims, q allowanceRequest) (Ledger, error) {
	return b.grantAllowance(ctx, from.ID, &q), nil
}

// grantAllowance gives a node a share of a budget to spend. It runs on the budget's coordinator, and replicates the
// grant before returning it.
func (b *Budgets) grantAllowance(ctx context.Context, node perigee.NodeID, q *allowanceRequest) Ledger {
	nodes := aliveNodeIDs(b.Members())
	entries := b.recordGrant(ctx, node, q, nodes)
	if entries[node].Allowed > q.Question.Allowed {
		b.replicateLedger(ctx, q.BudgetID, entries, nodes)
	}
	return entries
}

// recordGrant adds a node's new share of a budget to the budget's ledger, and returns a copy of the ledger.
func (b *Budgets) recordGrant(ctx context.Context, node perigee.NodeID, q *allowanceRequest, alive []perigee.NodeID) Ledger {
	k := b.ledgerFor(q.BudgetID)
	k.lock <- struct{}{}
	defer func() { <-k.lock }()
	if !slices.Equal(alive, k.membersAtLastSync) {
		k.spendingByNode.Merge(b.localLedger(q.BudgetID))
		b.collectLedgers(ctx, ledgerRequest{BudgetID: q.BudgetID}, k.spendingByNode, alive, peercall.AskTime)
		k.membersAtLastSync = alive
	}
	limit := q.Limit
	if q.Soft {
		limit = 1e300
	}
	if e := k.spendingByNode.Grant(node, &q.Question, limit); q.Question.Want > 0 && e.Allowed <= e.Spent {
		// The node is about to reject requests. First reclaim the allowances that other nodes have not used.
		holders := slices.DeleteFunc(slices.Clone(alive), func(id perigee.NodeID) bool { return k.spendingByNode[id].Allowed <= k.spendingByNode[id].Spent })
		b.collectLedgers(ctx, ledgerRequest{BudgetID: q.BudgetID, ReleaseAllowance: true}, k.spendingByNode, holders, coordinatorTimeout/2)
		k.spendingByNode.Grant(node, &q.Question, limit)
	}
	b.logThresholdWarnings(k, q)
	return k.spendingByNode.Clone()
}

func (b *Budgets) ledgerFor(id budgetID) *coordinatorLedger {
	b.mu.Lock()
	defer b.mu.Unlock()
	k := b.coordinatedLedgers[id]
	if k == nil {
		if b.coordinatedLedgers == nil {
			b.coordinatedLedgers = map[budgetID]*coordinatorLedger{}
		}
		maps.DeleteFunc(b.coordinatedLedgers, func(has budgetID, _ *coordinatorLedger) bool {
			return has.functionOrAccount() == id.functionOrAccount() && has.Month < id.Month
		})
		k = &coordinatorLedger{lock: make(chan struct{}, 1), spendingByNode: Ledger{}}
		b.coordinatedLedgers[id] = k
	}
	return k
}

// collectLedgers asks the given nodes for their copies of a budget's ledger and merges the entries into the argument
// into.
func (b *Budgets) collectLedgers(ctx context.Context, q ledgerRequest, into Ledger, nodes []perigee.NodeID, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ask := func(ctx context.Context, node perigee.NodeID) (Ledger, error) {
		return ledgerMethod.Call(ctx, b.caller(), node, q, b.mergeLedger)
	}
	for a := range peercall.Gather(ctx, nodes, len(nodes), ask) {
		if a.Err != nil {
			b.Log.Debug("failed to fetch a budget's spending records from a peer", "peer", a.From, "err", a.Err)
		}
		into.Merge(a.Reply)
	}
}

// logThresholdWarnings logs once when 80% of a budget is spent, and once at 100%.
func (b *Budgets) logThresholdWarnings(k *coordinatorLedger, q *allowanceRequest) {
	if k.monthlyLimit != q.Amount {
		k.monthlyLimit, k.lastWarnedSpentPercent = q.Amount, 0
	}
	spent := k.spendingByNode.spent()
	for _, percent := range []int{100, 80} {
		if spent*100 >= q.Amount*float64(percent)*0.99 && k.lastWarnedSpentPercent < percent {
			k.lastWarnedSpentPercent = percent
			b.Log.Warn("budget spending has reached a warning threshold", "budget", q.BudgetID.functionOrAccount(), "amount", q.Amount, "month", q.BudgetID.Month, "percent", percent)
			return
		}
	}
}
