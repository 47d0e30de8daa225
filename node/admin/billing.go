package admin

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// UsageReport is the usage of all nodes for a period.
type UsageReport struct {
	From    time.Time                 `json:"from"`
	To      time.Time                 `json:"to"` // exclusive
	Rows    []usage.Span              `json:"rows"`
	Missing map[perigee.NodeID]string `json:"missing"` // errors of unreachable nodes, whose usage since their last closed hour is missing
}

// Keep removes the rows of functions for which f returns false.
func (r *UsageReport) Keep(f func(function string) bool) {
	r.Rows = slices.DeleteFunc(r.Rows, func(s usage.Span) bool { return !f(s.Function) })
}

// Hours returns the usage in the interval [from, to), including that of nodes that are down or removed. If function is
// "", it covers all functions.
func (c *Client) Hours(ctx context.Context, function string, from, to time.Time, byHour bool) (*UsageReport, error) {
	q := url.Values{
		"function": {function}, "from": {from.Format(time.RFC3339)}, "to": {to.Format(time.RFC3339)},
		"by_hour": {strconv.FormatBool(byHour)},
	}
	r, err := c.get[UsageReport](ctx, "/v1/usage/hours?"+q.Encode())
	return &r, err
}

// BudgetState is the current spending of a budget.
type BudgetState struct {
	Budget string         `json:"budget"` // "function shop" or "account shop"
	Month  string         `json:"month"`
	Terms  perigee.Budget `json:"terms"`
	Spent  float64        `json:"spent"` // total of all nodes; may be a few seconds old
}

// Budgets returns the spending of each budget.
func (c *Client) Budgets(ctx context.Context) ([]BudgetState, error) {
	return c.get[[]BudgetState](ctx, "/v1/budgets")
}
