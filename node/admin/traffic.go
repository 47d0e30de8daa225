package admin

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
)

// Grouping is a set of dimensions by which traffic is grouped, such as ByEntry|ByRegion.
type Grouping uint8

// The dimensions of traffic.
const (
	ByTime     Grouping = 1 << iota // intervals of TrafficQuery.Step
	ByFunction                      // the function that the request was routed to
	ByEntry                         // the region of the gateway that received the request
	ByRegion                        // the region where the function ran
	ByRevision                      // the revision that ran
	ByNode                          // the gateway that received the request
)

// TrafficQuery selects requests from the per-minute data, of which each node keeps a day.
//
// A query costs one request to each node, however many groupings it has, so ask for everything that a page shows at
// once. An overview would use ByTime, ByFunction and ByEntry|ByRegion. Nodes cache the sums of completed minutes, which
// makes it cheap to repeat a query every few seconds. Avoid ByTime|ByFunction without a Function on a large cluster:
// a query whose tables would exceed 50,000 rows is refused.
type TrafficQuery struct {
	// From and To bound the interval [From, To). From is rounded down to a multiple of Step, and To is rounded up to a
	// minute. A zero To means now, including the minute in progress. A zero From means one hour before To.
	From, To time.Time
	Step     time.Duration  // length of the intervals of ByTime, in whole minutes; 0 = one minute
	Function string         // "" = all functions that the key may see
	Node     perigee.NodeID // only the requests that this gateway received; "" = all nodes
	Groups   []Grouping     // one table is returned for each; at most 8
}

// Traffic is the result of a TrafficQuery, summed over the nodes that responded.
type Traffic struct {
	From  time.Time        `json:"from"`
	To    time.Time        `json:"to"` // never later than the time of the query, so To-From is the divisor for rates
	Step  perigee.Duration `json:"step"`
	Total TrafficStats     `json:"total"`
	// Tables has one table for each of the query's Groups, in the same order. Rows are sorted by time and then by name.
	// Groups without requests have no row.
	Tables [][]TrafficRow `json:"tables"`
	Nodes  []TrafficNode  `json:"nodes"` // all nodes that were asked, sorted by name
}

// Missing returns the nodes that did not respond. The requests that they received are not included.
func (t *Traffic) Missing() (nodes []TrafficNode) {
	for _, n := range t.Nodes {
		if n.Missing != "" {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// TrafficNode describes one node's contribution to Traffic.
type TrafficNode struct {
	Node    perigee.NodeID `json:"node"`
	Region  perigee.Region `json:"region"`
	Since   time.Time      `json:"since,omitzero"`    // the node has no data from before this time
	Missing string         `json:"missing,omitempty"` // why the node did not respond
}

// TrafficRow is the traffic of one group. Only the dimensions of the table's Grouping are set.
type TrafficRow struct {
	Time     time.Time          `json:"time,omitzero"`      // start of the interval
	Function string             `json:"function,omitempty"` // "" = requests that matched no route, which only operators see
	Entry    perigee.Region     `json:"entry,omitempty"`
	Region   perigee.Region     `json:"region,omitempty"`   // "" = the function did not run; the entry region for cache hits
	Revision perigee.RevisionID `json:"revision,omitempty"` // "" = the function did not run
	Node     perigee.NodeID     `json:"node,omitempty"`
	TrafficStats
}

// TrafficStats summarizes a group of requests. Each request is counted once, by the gateway that received it. Requests
// from schedules, queues and other functions are included.
type TrafficStats struct {
	Requests     uint64 `json:"requests"`            // the sum of the status classes and Disconnected
	Status1xx    uint64 `json:"status_1xx,omitzero"` // WebSocket upgrades
	Status2xx    uint64 `json:"status_2xx,omitzero"`
	Status3xx    uint64 `json:"status_3xx,omitzero"`
	Status4xx    uint64 `json:"status_4xx,omitzero"`
	Status5xx    uint64 `json:"status_5xx,omitzero"`
	Disconnected uint64 `json:"disconnected,omitzero"` // the client left before the response

	Exceptions uint64 `json:"exceptions,omitzero"` // the function threw an exception, crashed or exceeded a limit
	Refused    uint64 `json:"refused,omitzero"`    // the gateway responded with an error without running the function
	ColdStarts uint64 `json:"cold_starts,omitzero"`
	CacheHits  uint64 `json:"cache_hits,omitzero"`

	// Latency in milliseconds, from the arrival of the request at the gateway to the end of the response. It includes
	// forwarding to another node. Percentiles come from merged histograms and are typically accurate to 10 %.
	P50  float64 `json:"p50_ms"`
	P95  float64 `json:"p95_ms"`
	P99  float64 `json:"p99_ms"`
	Mean float64 `json:"mean_ms"`
	Max  float64 `json:"max_ms"`
}

// ErrorRate returns the fraction of requests that got a 5xx response, or 0 if there were no requests.
func (s *TrafficStats) ErrorRate() float64 {
	return float64(s.Status5xx) / float64(max(s.Requests, 1))
}

// Traffic returns the cluster's traffic. Nodes that do not respond within three seconds are listed in the result and
// cause no error.
func (c *Client) Traffic(ctx context.Context, q TrafficQuery) (*Traffic, error) {
	v := url.Values{"function": {q.Function}, "node": {string(q.Node)}}
	if !q.From.IsZero() {
		v.Set("from", q.From.Format(time.RFC3339))
	}
	if !q.To.IsZero() {
		v.Set("to", q.To.Format(time.RFC3339))
	}
	if q.Step != 0 {
		v.Set("step", q.Step.String())
	}
	for _, g := range q.Groups {
		v.Add("group", strconv.Itoa(int(g)))
	}
	t, err := c.get[Traffic](ctx, "/v1/traffic?"+v.Encode())
	if err != nil {
		return nil, err
	}
	return &t, nil
}
