package adminapi

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/billing"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/peercall"
)

// Usage reports usage and budgets.
type Usage struct {
	*Member

	Counters *usage.Table
	Hours    *billing.Hours
	Budgets  *billing.Budgets
}

// nodeUsage is one node's response to a usage query.
type nodeUsage struct {
	Since time.Time   `json:"since"`
	At    time.Time   `json:"at"`
	Rows  []usage.Row `json:"rows"`
}

// serveUsage handles GET /v1/usage, which sums the usage of all nodes.
func (api *Usage) serveUsage(r *http.Request) (any, error) {
	function, may := r.URL.Query().Get("function"), api.Access.ForRequest(r)
	if err := api.selectedFunctionInScope(r); err != nil {
		return nil, err
	}
	report := admin.Usage{Nodes: []admin.UsageNode{}, Rows: []usage.Row{}}
	sums := map[usage.Key]*usage.Row{}
	for a := range usageMethod.CallAll(r.Context(), api.caller(), api.Gossip.Members(), function, api.localUsage) {
		p, u := a.From, a.Reply
		if a.Err != nil {
			report.Nodes = append(report.Nodes, admin.UsageNode{Node: p.ID, Region: p.Region, Missing: a.Err.Error()})
			continue
		}
		report.Nodes = append(report.Nodes, admin.UsageNode{Node: p.ID, Region: p.Region, Since: u.Since, At: u.At})
		for i := range u.Rows {
			row := &u.Rows[i]
			if may(row.Function) != nil || (function != "" && row.Function != function) {
				continue
			}
			if s := sums[row.Key]; s != nil {
				s.Plus(&row.Counts)
				if row.First.Before(s.First) {
					s.First = row.First
				}
				if row.Last.After(s.Last) {
					s.Last = row.Last
				}
				continue
			}
			sums[row.Key] = row
		}
	}
	for _, s := range sums {
		report.Rows = append(report.Rows, *s)
		report.Total.Plus(&s.Counts)
	}
	slices.SortFunc(report.Nodes, func(a, b admin.UsageNode) int { return cmp.Compare(a.Node, b.Node) })
	slices.SortFunc(report.Rows, func(a, b usage.Row) int {
		return cmp.Or(cmp.Compare(a.Function, b.Function), a.First.Compare(b.First), cmp.Compare(a.Revision, b.Revision),
			cmp.Compare(a.Region, b.Region), cmp.Compare(a.Caller, b.Caller))
	})
	return report, nil
}

// usageMethod returns a node's usage of one function, or of all if the name is empty.
var usageMethod = peercall.Method[string, nodeUsage]{Route: "GET /usage", Param: "function"}

func (api *Usage) localUsage(_ context.Context, _ perigee.NodeClaims, function string) (nodeUsage, error) {
	u := nodeUsage{Since: api.Counters.Began(), At: time.Now().UTC(), Rows: api.Counters.Rows()}
	if function != "" {
		u.Rows = slices.DeleteFunc(u.Rows, func(r usage.Row) bool { return r.Function != function })
	}
	return u, nil
}

// serveHourlyUsage handles GET /v1/usage/hours?from=&to= and returns an admin.UsageReport. The parameter by_hour=true lists each
// hour, and function= selects one function.
func (api *Usage) serveHourlyUsage(r *http.Request) (any, error) {
	q, may := r.URL.Query(), api.Access.ForRequest(r)
	function := q.Get("function")
	if err := api.selectedFunctionInScope(r); err != nil {
		return nil, err
	}
	report, err := api.Hours.Serve(r.Context(), q)
	if err != nil {
		return nil, err
	}
	report.Keep(func(name string) bool { return may(name) == nil && (function == "" || name == function) })
	return report, nil
}

// serveBudgets handles GET /v1/budgets. It returns the admin.BudgetState of each budget that the caller may see.
func (api *Usage) serveBudgets(r *http.Request) (any, error) {
	may, seen := api.Access.ForRequest(r), []admin.BudgetState{}
	for _, s := range api.Budgets.States(r.Context()) {
		kind, name, _ := strings.Cut(s.Budget, " ")
		if (kind == perigee.BudgetAccount && api.Access.MayReadAccount(r, name)) || (kind == perigee.BudgetFunction && may(name) == nil) {
			seen = append(seen, s)
		}
	}
	return seen, nil
}
