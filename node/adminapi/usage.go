package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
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
	if function != "" {
		if err := may(function); err != nil {
			return nil, err
		}
	}
	report := admin.Usage{Nodes: []admin.UsageNode{}, Rows: []usage.Row{}}
	var mu sync.Mutex // guards report and sums
	sums := map[usage.Key]*usage.Row{}
	err := peercall.AskAll(r.Context(), api.Gossip.Members(), "", func(ctx context.Context, p *perigee.Peer) error {
		u, err := api.fetchUsage(ctx, p, function)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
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
		return nil
	}, func(p *perigee.Peer, err error) {
		mu.Lock()
		defer mu.Unlock()
		report.Nodes = append(report.Nodes, admin.UsageNode{Node: p.ID, Region: p.Region, Missing: err.Error()})
	})
	if err != nil {
		return nil, err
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

func (api *Usage) fetchUsage(ctx context.Context, p *perigee.Peer, function string) (u nodeUsage, err error) {
	if p.ID == api.ID() {
		return api.localUsage(function), nil
	}
	resp, err := peercall.Get(ctx, api.Control(p.ID), "/usage?"+url.Values{"function": {function}}.Encode())
	if err != nil {
		return u, err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, peercall.MaxAnswer)).Decode(&u); err != nil {
		return u, fmt.Errorf("read response: %w", err)
	}
	return u, nil
}

// serveNodeUsage handles GET /usage on the control connection. It returns a nodeUsage, optionally for a single
// function.
func (api *Usage) serveNodeUsage(w http.ResponseWriter, r *http.Request) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(peercall.StallTime)) // mesh streams support deadlines
	peercall.WriteJSON(w, http.StatusOK, api.localUsage(r.URL.Query().Get("function")))
}

func (api *Usage) localUsage(function string) nodeUsage {
	u := nodeUsage{Since: api.Counters.Began(), At: time.Now().UTC(), Rows: api.Counters.Rows()}
	if function != "" {
		u.Rows = slices.DeleteFunc(u.Rows, func(r usage.Row) bool { return r.Function != function })
	}
	return u
}

// serveHourlyUsage handles GET /v1/usage/hours?from=&to= and returns a admin.UsageReport. The parameter by_hour=true lists each
// hour, and function= selects one function.
func (api *Usage) serveHourlyUsage(r *http.Request) (any, error) {
	q, may := r.URL.Query(), api.Access.ForRequest(r)
	function := q.Get("function")
	if function != "" {
		if err := may(function); err != nil {
			return nil, err
		}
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
	states, err := api.Budgets.States(r.Context())
	if err != nil {
		return nil, err
	}
	may, seen := api.Access.ForRequest(r), []admin.BudgetState{}
	for _, s := range states {
		kind, name, _ := strings.Cut(s.Budget, " ")
		if (kind == perigee.BudgetAccount && api.Access.MayReadAccount(r, name)) || (kind == perigee.BudgetFunction && may(name) == nil) {
			seen = append(seen, s)
		}
	}
	return seen, nil
}
