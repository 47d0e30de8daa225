// Package billing replicates hourly usage so that it survives the loss of a node, aggregates it across the cluster,
// and enforces budgets.
package billing

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/peercall"
)

// Hours manages this node's hourly usage and its copies of other nodes' usage.
type Hours struct {
	Self    perigee.NodeID
	Kept    *usage.History
	Members func() []gossip.Member
	To      func(perigee.NodeID) http.RoundTripper // returns the transport for requests to another node
	Log     *slog.Logger

	replicatedUntil replicationProgress
}

// The calls between the nodes that report and replicate hourly usage.
var (
	nodeUsageMethod    = peercall.Method[url.Values, nodeUsage]{Route: "GET /usage/hours"}
	usageTotalsMethod  = peercall.Method[usageTotalsRequest, []usage.Span]{Route: "POST /usage/hours/sum", Timeout: peerTimeout}
	missingHoursMethod = peercall.Method[hourFilesByNode, hourFilesByNode]{Route: "POST /usage/hours/missing", Timeout: peerTimeout}
)

// Control registers the routes that other nodes call.
func (h *Hours) Control(mux *http.ServeMux, trackWrite func(http.Handler) http.Handler) {
	nodeUsageMethod.Handle(mux, h.serveLocalUsage)
	usageTotalsMethod.Handle(mux, h.serveUsageTotals)
	missingHoursMethod.Handle(mux, h.missingHourFiles)
	mux.Handle("POST /usage/hours/{node}/{name}", trackWrite(peercall.MembersOnly(h.serveHourUpload)))
}

// hourFilesByNode lists the names of the usage files of completed hours, keyed by the node that recorded them.
type hourFilesByNode map[perigee.NodeID][]string

// nodeUsage is one node's usage for a period.
type nodeUsage struct {
	Rows        []usage.Span    `json:"rows"`
	CurrentHour time.Time       `json:"open"` // start of the hour that the node is recording
	StoredHours hourFilesByNode `json:"kept"` // usage files of completed hours on the node, including copies from other nodes
}

// Report totals the cluster's usage in [from, to). It uses replicas for nodes that are unavailable.
func (h *Hours) Report(ctx context.Context, from, to time.Time, byHour bool) *admin.UsageReport {
	report := &admin.UsageReport{From: from, To: to, Missing: map[perigee.NodeID]string{}}
	sums := usage.Sums{ByHour: byHour}
	collect := func(p *perigee.Peer, rows []usage.Span, err error) {
		if err != nil {
			report.Missing[p.ID] = err.Error()
			return
		}
		for i := range rows {
			sums.Plus(&rows[i])
		}
	}

	members, answered := h.Members(), map[perigee.NodeID]nodeUsage{}
	query := url.Values{
		"from":    {from.UTC().Format(time.RFC3339)},
		"to":      {to.UTC().Format(time.RFC3339)},
		"by_hour": {strconv.FormatBool(byHour)},
	}
	askUsage := func(ctx context.Context, p *perigee.Peer) (nodeUsage, error) {
		if p.ID == h.Self {
			return h.localUsage(from, to, byHour)
		}
		return nodeUsageMethod.Send(ctx, h.To(p.ID), query)
	}
	for a := range peercall.AskAll(ctx, members, askUsage) {
		collect(a.From, a.Reply.Rows, a.Err)
		if a.Err == nil {
			answered[a.From.ID] = a.Reply
		}
	}

	// The responses also show who has copies of the hours that no node has reported as its own.
	asked := unreportedHours(answered)
	sumCopies := func(ctx context.Context, p *perigee.Peer) ([]usage.Span, error) {
		q := usageTotalsRequest{asked[p.ID], byHour}
		switch {
		case q.Hours == nil:
			return nil, nil
		case p.ID == h.Self:
			return h.sumStoredHours(&q)
		}
		return usageTotalsMethod.Send(ctx, h.To(p.ID), q)
	}
	for a := range peercall.AskAll(ctx, members, sumCopies) {
		collect(a.From, a.Reply, a.Err)
	}

	report.Rows = sums.Rows()
	return report
}

// unreportedHours finds the hours of usage that are missing from a report because the node that recorded them is down
// or lost its disk. It assigns each hour to one node that has a copy.
func unreportedHours(responses map[perigee.NodeID]nodeUsage) map[perigee.NodeID]hourFilesByNode {
	out := map[perigee.NodeID]hourFilesByNode{}
	seen := map[string]bool{}
	for id, a := range responses {
		for _, name := range a.StoredHours[id] {
			seen[name] = true
		}
	}
	for keeper, a := range responses {
		for node, list := range a.StoredHours {
			counter, there := responses[node]
			for _, name := range list {
				if seen[name] || (there && !usage.Before(name, counter.CurrentHour)) { // the hour was still open, so the node's own response includes it
					continue
				}
				seen[name] = true
				if out[keeper] == nil {
					out[keeper] = hourFilesByNode{}
				}
				out[keeper][node] = append(out[keeper][node], name)
			}
		}
	}
	return out
}

func (h *Hours) localUsage(from, to time.Time, byHour bool) (a nodeUsage, err error) {
	sums := usage.Sums{ByHour: byHour}
	if a.CurrentHour, err = h.Kept.Own(&sums, time.Now(), from, to); err != nil {
		return a, err
	}
	a.Rows, a.StoredHours = sums.Rows(), hourFilesByNode{}
	nodes, err := h.Kept.Nodes()
	for _, node := range nodes {
		list, err := h.Kept.Names(node, from, to)
		if err != nil {
			return a, err
		}
		a.StoredHours[node] = list
	}
	return a, err
}

// Serve calls Report with the query parameters from and to (RFC 3339) and by_hour.
func (h *Hours) Serve(ctx context.Context, q url.Values) (*admin.UsageReport, error) {
	from, to, err := parsePeriod(q)
	if err != nil {
		return nil, err
	}
	return h.Report(ctx, from, to, q.Get("by_hour") == "true"), nil
}

func parsePeriod(q url.Values) (from, to time.Time, err error) {
	from, err1 := time.Parse(time.RFC3339, q.Get("from"))
	to, err2 := time.Parse(time.RFC3339, q.Get("to"))
	return from, to, errors.Join(err1, err2)
}

func (h *Hours) serveLocalUsage(_ context.Context, _ perigee.NodeClaims, q url.Values) (nodeUsage, error) {
	from, to, err := parsePeriod(q)
	if err != nil {
		return nodeUsage{}, peercall.WithStatus(http.StatusBadRequest, err)
	}
	a, err := h.localUsage(from, to, q.Get("by_hour") == "true")
	return a, h.readFailure(err)
}

// readFailure logs an error in reading this node's files for a peer, and gives it status 500.
func (h *Hours) readFailure(err error) error {
	if err != nil {
		h.Log.Warn("failed to read hourly usage", "err", err)
	}
	return peercall.WithStatus(http.StatusInternalServerError, err)
}

type usageTotalsRequest struct {
	Hours  hourFilesByNode `json:"of"`
	ByHour bool            `json:"by_hour"`
}

func (h *Hours) sumStoredHours(q *usageTotalsRequest) ([]usage.Span, error) {
	sums := usage.Sums{ByHour: q.ByHour}
	for node, list := range q.Hours {
		if err := h.Kept.Add(&sums, node, list); err != nil {
			return nil, err
		}
	}
	return sums.Rows(), nil
}

// serveUsageTotals returns the total over the given hours, from this node's copies of other nodes' hourly usage.
func (h *Hours) serveUsageTotals(_ context.Context, _ perigee.NodeClaims, q usageTotalsRequest) ([]usage.Span, error) {
	rows, err := h.sumStoredHours(&q)
	return rows, h.readFailure(err)
}
