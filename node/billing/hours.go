// Package billing replicates hourly usage so that it survives the loss of a node, aggregates it across the cluster,
// and enforces budgets.
package billing

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"sync"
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

// Control registers the routes that other nodes call.
func (h *Hours) Control(mux *http.ServeMux, trackWrite func(http.Handler) http.Handler) {
	h.registerRoutes(mux, peercall.MembersOnly, trackWrite)
}

func (h *Hours) registerRoutes(mux *http.ServeMux, membersOnly func(http.HandlerFunc) http.Handler, trackWrite func(http.Handler) http.Handler) {
	mux.Handle("GET /usage/hours", membersOnly(h.serveLocalUsage))
	mux.Handle("POST /usage/hours/sum", membersOnly(h.serveReplicatedUsageTotals))
	mux.Handle("POST /usage/hours/missing", membersOnly(h.serveMissingHourFileList))
	mux.Handle("POST /usage/hours/{node}/{name}", trackWrite(membersOnly(h.serveHourUpload)))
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
func (h *Hours) Report(ctx context.Context, from, to time.Time, byHour bool) (*admin.UsageReport, error) {
	report := &admin.UsageReport{From: from, To: to, Missing: map[perigee.NodeID]string{}}
	sums := usage.Sums{ByHour: byHour}
	var mu sync.Mutex // guards report, sums and answered
	answered := map[perigee.NodeID]nodeUsage{}
	query := fmt.Sprintf("?from=%s&to=%s&by_hour=%t", from.UTC().Format(time.RFC3339), to.UTC().Format(time.RFC3339), byHour)
	failed := func(p *perigee.Peer, err error) {
		mu.Lock()
		defer mu.Unlock()
		report.Missing[p.ID] = err.Error()
	}

	// The empty node ID selects all members. AskAll passes errors and members that are down to failed, and itself fails
	// only if there are no members.
	members := h.Members()
	err := peercall.AskAll(ctx, members, "", func(ctx context.Context, p *perigee.Peer) error {
		a, err := h.fetchNodeUsage(ctx, p.ID, query, from, to, byHour)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		answered[p.ID] = a
		for i := range a.Rows {
			sums.Plus(&a.Rows[i])
		}
		return nil
	}, failed)
	if err != nil {
		return nil, err
	}

	// The responses also show who has copies of the hours that no node has reported as its own.
	asked := unreportedHours(answered)
	err = peercall.AskAll(ctx, members, "", func(ctx context.Context, p *perigee.Peer) error {
		if asked[p.ID] == nil {
			return nil
		}
		rows, err := h.fetchReplicatedUsageTotals(ctx, p.ID, asked[p.ID], byHour)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		for i := range rows {
			sums.Plus(&rows[i])
		}
		return nil
	}, failed)

	report.Rows = sums.Rows()
	return report, err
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

func (h *Hours) fetchNodeUsage(ctx context.Context, id perigee.NodeID, query string, from, to time.Time, byHour bool) (a nodeUsage, err error) {
	if id == h.Self {
		return h.localUsage(from, to, byHour)
	}
	resp, err := peercall.Get(ctx, h.To(id), "/usage/hours"+query)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	return a, json.NewDecoder(io.LimitReader(resp.Body, peercall.MaxAnswer)).Decode(&a)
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
	return h.Report(ctx, from, to, q.Get("by_hour") == "true")
}

func parsePeriod(q url.Values) (from, to time.Time, err error) {
	from, err1 := time.Parse(time.RFC3339, q.Get("from"))
	to, err2 := time.Parse(time.RFC3339, q.Get("to"))
	return from, to, errors.Join(err1, err2)
}

func (h *Hours) serveLocalUsage(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	from, to, err := parsePeriod(q)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	a, err := h.localUsage(from, to, q.Get("by_hour") == "true")
	h.writeResult(w, a, err)
}

func (h *Hours) writeResult(w http.ResponseWriter, v any, err error) {
	if err != nil {
		h.Log.Warn("failed to read hourly usage", "err", err)
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(peercall.StallTime)) // mesh streams support deadlines
	peercall.WriteJSON(w, http.StatusOK, v)
}

// fetchReplicatedUsageTotals asks a node that stores copies of other nodes' hourly usage for the total over the given
// hours.
func (h *Hours) fetchReplicatedUsageTotals(ctx context.Context, id perigee.NodeID, of hourFilesByNode, byHour bool) (rows []usage.Span, err error) {
	question := usageTotalsRequest{of, byHour}
	if id == h.Self {
		return h.sumStoredHours(&question)
	}
	return rows, postJSON(ctx, h.To(id), "/usage/hours/sum", question, &rows)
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

func (h *Hours) serveReplicatedUsageTotals(w http.ResponseWriter, r *http.Request) {
	var q usageTotalsRequest
	if !readJSON(w, r, &q) {
		return
	}
	rows, err := h.sumStoredHours(&q)
	h.writeResult(w, rows, err)
}

// postJSON sends a JSON request and decodes the response into v.
func postJSON(ctx context.Context, to http.RoundTripper, path string, request, v any) error {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	b, err := peercall.Post(ctx, to, path, body)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// readJSON decodes a JSON request. On failure it responds with status 400 and returns false.
func readJSON(w http.ResponseWriter, r *http.Request, v any) bool {
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, peercall.MaxAnswer)).Decode(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
	return err == nil
}
