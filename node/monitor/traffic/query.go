package traffic

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

const (
	// settleTime is how long after its end a minute is assumed to be final on all nodes, whose clocks may differ.
	settleTime = 5 * time.Second

	maxCachedRows = 20_000 // in all cached results together

	allDimensions = admin.ByTime | admin.ByFunction | admin.ByEntry | admin.ByRegion | admin.ByRevision | admin.ByNode
)

// ServeTraffic handles GET /v1/traffic.
func (s *Service) ServeTraffic(w http.ResponseWriter, r *http.Request) {
	now, params := time.Now(), r.URL.Query()
	q, err := parseSelection(params, now)
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}
	if !s.checkAccess(w, r, q.Function) {
		return
	}
	q.Key = string(s.cfg.KeyOf(r))
	report, err := s.traffic(r.Context(), q, perigee.NodeID(params.Get("node")), now)
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}
	peercall.WriteJSON(w, http.StatusOK, report)
}

// parseSelection parses the parameters of an admin.TrafficQuery and applies its defaults.
func parseSelection(v url.Values, now time.Time) (selection, error) {
	q := selection{Function: v.Get("function"), Step: 1}
	var from, to time.Time
	for name, t := range map[string]*time.Time{"from": &from, "to": &to} {
		if s := v.Get(name); s != "" {
			var err error
			if *t, err = time.Parse(time.RFC3339, s); err != nil || t.Unix() < 0 {
				return q, fmt.Errorf("invalid parameter %s=%.40q: expected a time in RFC 3339 format", name, s)
			}
		}
	}
	if s := v.Get("step"); s != "" {
		step, err := time.ParseDuration(s)
		if err != nil || step < time.Minute || step%time.Minute != 0 {
			return q, fmt.Errorf("invalid parameter step=%.40q: expected whole minutes, like 5m", s)
		}
		q.Step = int64(step / time.Minute)
	}
	if len(v["group"]) > maxGroupings {
		return q, fmt.Errorf("too many groupings: the limit is %d", maxGroupings)
	}
	for _, s := range v["group"] {
		g, err := strconv.ParseUint(s, 10, 8)
		if err != nil || admin.Grouping(g)&^allDimensions != 0 {
			return q, fmt.Errorf("invalid parameter group=%.40q: expected a number from 0 to %d", s, allDimensions)
		}
		q.Groups = append(q.Groups, admin.Grouping(g))
	}
	q.To = minuteOf(to.Add(time.Minute - time.Nanosecond))
	if to.IsZero() || !to.Before(now.Truncate(time.Second)) {
		to, q.To = now, minuteOf(now)+1
	}
	if from.IsZero() {
		from = to.Add(-time.Hour)
	}
	if from.After(to) {
		return q, fmt.Errorf("the interval starts at %s, which is after its end or in the future", from.Format(time.RFC3339))
	}
	q.From = max(minuteOf(from), 0) / q.Step * q.Step
	return q, nil
}

// traffic answers a query. The sum of the minutes that are final is cached, so that a repeated query asks the nodes
// only for the latest minute.
func (s *Service) traffic(ctx context.Context, q selection, only perigee.NodeID, now time.Time) (*admin.Traffic, error) {
	report := &admin.Traffic{
		From:   minuteTime(q.From),
		To:     minuteTime(q.To),
		Step:   perigee.Duration(time.Duration(q.Step) * time.Minute),
		Tables: [][]admin.TrafficRow{},
	}
	if report.To.After(now) {
		report.To = now.UTC()
	}
	groups := q.Groups
	if len(groups) == 0 {
		q.Groups = []admin.Grouping{0} // the total is the sum of a table
	}
	final, latest := q, q
	final.To = min(max(minuteOf(now.Add(-settleTime)), q.From), q.To)
	latest.From = final.To

	sum, err := s.askNodes(ctx, latest, s.cfg.Members(), only)
	if err != nil {
		return nil, err
	}
	if len(sum.responded) > 0 && final.From < final.To {
		name := fmt.Sprint(final, sum.respondedIDs())
		earlier := s.cache.get(name, now)
		if earlier == nil {
			if earlier, err = s.askNodes(ctx, final, sum.responded, ""); err != nil {
				return nil, err
			}
			if len(earlier.responded) == len(sum.responded) {
				s.cache.put(name, earlier, now)
			}
		}
		sum.add(earlier)
		if sum.tables.size() > maxRows {
			return nil, errTooManyRows
		}
	}
	var total stats
	for _, row := range sum.tables[0] {
		total.merge(row)
	}
	report.Total, report.Nodes = total.summary(), sum.nodes
	for i, g := range groups {
		report.Tables = append(report.Tables, sum.tables[i].rows(g))
	}
	return report, nil
}

// clusterSum is the sum of the statistics of several nodes.
type clusterSum struct {
	tables    tables
	nodes     []admin.TrafficNode // sorted
	responded []gossip.Member
}

func (c *clusterSum) respondedIDs() (ids []perigee.NodeID) {
	for _, n := range c.nodes {
		if n.Missing == "" {
			ids = append(ids, n.Node)
		}
	}
	return ids
}

// add adds the sum of another interval from the same nodes.
func (c *clusterSum) add(other *clusterSum) {
	c.tables.merge(other.tables)
	for _, n := range other.nodes {
		if n.Missing != "" {
			c.nodes[slices.IndexFunc(c.nodes, func(m admin.TrafficNode) bool { return m.Node == n.Node })] = n
		}
	}
}

func (s *Service) askNodes(ctx context.Context, q selection, members []gossip.Member, only perigee.NodeID) (*clusterSum, error) {
	members, err := peercall.Select(members, only)
	if err != nil {
		return nil, err
	}

	sum, names := &clusterSum{tables: newTables(len(q.Groups))}, interner{}
	ask := func(ctx context.Context, p *perigee.Peer) ([]byte, error) { return s.askNode(ctx, p.ID, &q) }
	for a := range peercall.AskAll(ctx, members, ask) {
		p, d, err := a.From, decoder{rest: a.Reply}, a.Err
		var since int64
		if err == nil {
			since = int64(d.number())
			err = sum.tables.mergeEncoded(d.rest, q.Groups, p.NodeClaims, names)
		}
		switch {
		case errors.Is(err, errTooManyRows):
			return nil, errTooManyRows
		case err != nil:
			sum.nodes = append(sum.nodes, admin.TrafficNode{Node: p.ID, Region: p.Region, Missing: err.Error()})
		default:
			sum.nodes = append(sum.nodes, admin.TrafficNode{Node: p.ID, Region: p.Region, Since: minuteTime(since)})
			sum.responded = append(sum.responded, gossip.Member{Peer: p})
		}
	}
	sortNodes(sum.nodes)
	return sum, nil
}

func sortNodes(nodes []admin.TrafficNode) {
	slices.SortFunc(nodes, func(a, b admin.TrafficNode) int { return cmp.Compare(a.Node, b.Node) })
}

// askNode returns a node's first minute with data, as a varint, followed by its tables.
func (s *Service) askNode(ctx context.Context, id perigee.NodeID, q *selection) ([]byte, error) {
	if id == s.cfg.Self.ID {
		return s.localTraffic(ctx, q)
	}
	query, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	b, err := peercall.Fetch(ctx, s.cfg.Control(id), "/traffic?"+url.Values{"q": {string(query)}}.Encode())
	if err == nil && len(b) == 0 {
		return nil, errTooManyRows
	}
	return b, err
}

func (s *Service) localTraffic(ctx context.Context, q *selection) ([]byte, error) {
	select {
	case <-s.loaded:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	visible, err := s.scope(ctx, perigee.KeyID(q.Key))
	if err != nil {
		return nil, err
	}
	result, since, err := s.cfg.Recorder.query(q, visible)
	if err != nil {
		return nil, err
	}
	return result.encode(binary.AppendUvarint(nil, uint64(since))), nil
}

// serveNodeTraffic handles GET /traffic on the control connection. An empty response means that there are too many rows.
func (s *Service) serveNodeTraffic(w http.ResponseWriter, r *http.Request) {
	var q selection
	if err := json.Unmarshal([]byte(r.URL.Query().Get("q")), &q); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	b, err := s.localTraffic(r.Context(), &q)
	if err != nil && !errors.Is(err, errTooManyRows) {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(peercall.StallTime)) // mesh streams support deadlines
	w.Header().Set("Content-Length", strconv.Itoa(len(b)))
	_, _ = w.Write(b) // the peer may have disconnected
}

// resultCache holds sums of final minutes. It is emptied every minute, when the intervals of repeated queries move on.
type resultCache struct {
	mu     sync.Mutex
	minute int64
	sums   map[string]*clusterSum // never modified
	rows   int
}

func (c *resultCache) get(name string, now time.Time) *clusterSum {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.minute != minuteOf(now) {
		return nil
	}
	return c.sums[name]
}

func (c *resultCache) put(name string, sum *clusterSum, now time.Time) {
	rows := sum.tables.size() + len(sum.nodes)
	if rows > maxCachedRows {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sums == nil || c.minute != minuteOf(now) || c.rows+rows > maxCachedRows {
		c.sums, c.minute, c.rows = map[string]*clusterSum{}, minuteOf(now), 0
	}
	c.sums[name] = sum
	c.rows += rows
}

func (c *resultCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sums = nil
}
