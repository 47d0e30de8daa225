package node

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/billing"
	"github.com/perigee-edge/perigee/state"
	"github.com/perigee-edge/perigee/usage"
)

// initBilling sets up the hourly usage history and budgets.
func (n *Node) initBilling(mux *http.ServeMux) {
	kept, err := usage.OpenHistory(n.dataDirLease, n.cfg.Dir.Path("hours"), n.ID(), n.usage, time.Now())
	if err != nil {
		n.log.Warn("usage for the current hour is lost, or may be lost if this process is killed soon", "err", err)
	}
	n.hourlyUsage = &billing.Hours{Self: n.ID(), Kept: kept, Members: n.gossip.Members, To: n.meshLink.Control, Log: n.log}
	n.hourlyUsage.Control(mux, n.trackPendingWrite)
	n.budgets = &billing.Budgets{Self: n.ID(), Kept: kept, Members: n.gossip.Members, View: n.View, To: n.meshLink.Control, Log: n.log}
	n.budgets.Serving = func(v *perigee.View, fn *perigee.Function) *perigee.Revision {
		return n.rollouts.Of(v, fn).Function(fn).Live
	}
	n.budgets.Covers = n.newBudgetScopeCheck()
	n.budgets.Control(mux)
	n.budgets.Refresh(time.Now())
}

// replicateUsageOnExit replicates this node's usage history at shutdown, in case the node never returns.
func (n *Node) replicateUsageOnExit(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.leaveTimeout())
	defer cancel()
	n.hourlyUsage.Leave(ctx, time.Now())
}

func (n *Node) runBilling(ctx context.Context) error {
	var all errgroup.Group
	all.Go(func() error { return n.hourlyUsage.Run(ctx) })
	all.Go(func() error { return n.budgets.Run(ctx) })
	all.Go(func() error { return n.meterStorage(ctx) })
	return all.Wait()
}

// meterStorage meters the storage of the buckets for which this node is the primary, until ctx is canceled.
func (n *Node) meterStorage(ctx context.Context) error {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	for last := time.Now(); ; {
		select {
		case <-ctx.Done():
			return nil
		case now := <-tick.C:
			kept, err := n.state.Kept("")
			if err != nil {
				n.log.Warn("failed to measure bucket storage", "err", err)
			}
			n.recordStorageUsage(kept, now.Sub(last), now)
			last = now
		}
	}
}

// recordStorageUsage records bucket storage for the given duration, under the live revision and with no caller. Standby
// copies are not billed.
func (n *Node) recordStorageUsage(kept []state.Kept, held time.Duration, now time.Time) {
	functions := n.View().Desired.Functions
	for i := range kept {
		k := &kept[i]
		if k.Role != state.KeptHome {
			continue
		}
		key := usage.Key{Function: k.Function, Region: n.Claims().Region}
		if fn := functions[k.Function]; fn != nil {
			key.Revision, key.Account = fn.Live.ID, fn.Live.Manifest.Account
		}
		n.usage.Add(key, &usage.Counts{Stored: uint64(float64(k.Bytes) / 1024 * held.Seconds())}, now)
	}
}

// serveHourlyUsage handles GET /v1/usage/hours?from=&to= and returns a billing.Report. The parameter by_hour=true lists each
// hour, and function= selects one function.
func (n *Node) serveHourlyUsage(r *http.Request) (any, error) {
	q, may := r.URL.Query(), n.functionAccessCheck(r)
	function := q.Get("function")
	if function != "" {
		if err := may(function); err != nil {
			return nil, err
		}
	}
	report, err := n.hourlyUsage.Serve(r.Context(), q)
	if err != nil {
		return nil, err
	}
	report.Keep(func(name string) bool { return may(name) == nil && (function == "" || name == function) })
	return report, nil
}

// budgetProblems reports the functions that a key may see and whose budget is spent.
func (n *Node) budgetProblems(ctx context.Context, key perigee.KeyID) (out []admin.Problem) {
	spent, check := n.budgets.Spent(ctx), n.keyAccessCheck(key)
	for _, name := range slices.Sorted(maps.Keys(spent)) {
		if key != "" && check(name) != nil {
			continue
		}
		b, severity, effect := spent[name], admin.SeverityCritical, "requests to "+name+" are refused with 503"
		switch b.Terms.Then {
		case perigee.BudgetThrottle:
			severity, effect = admin.SeverityWarning, "requests to "+name+" are throttled"
		case perigee.BudgetWarn:
			severity, effect = admin.SeverityWarning, name+" costs more than planned"
		}
		p := functionProblem(admin.ProblemBudgetSpent, severity, name, "", fmt.Sprintf(
			"the monthly budget of %s (%s) is spent, so %s: raise budget.amount in the manifest and deploy, or wait for the next month", b.Budget, b.Terms.Amount, effect))
		p.Command = "perigee budget"
		out = append(out, p)
	}
	return out
}

// serveBudgets handles GET /v1/budgets. It returns the billing.State of each budget that the caller may see.
func (n *Node) serveBudgets(r *http.Request) (any, error) {
	states, err := n.budgets.States(r.Context())
	if err != nil {
		return nil, err
	}
	may, seen := n.functionAccessCheck(r), []billing.State{}
	for _, s := range states {
		kind, name, _ := strings.Cut(s.Budget, " ")
		if kind == perigee.BudgetAccount && n.mayReadAccount(r, name) || kind == perigee.BudgetFunction && may(name) == nil {
			seen = append(seen, s)
		}
	}
	return seen, nil
}
