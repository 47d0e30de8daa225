package admin

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
)

// Request describes a finished request. It has no query string, headers or client address. All of its text is safe to
// print to a terminal.
type Request struct {
	ID       string    `json:"id"`                 // as in the Perigee-Receipt header and in LogLine.Request
	Time     time.Time `json:"time"`               // when the request arrived
	Function string    `json:"function,omitempty"` // "" = the request was refused before it matched a route
	Method   string    `json:"method"`
	Host     string    `json:"host,omitempty"`
	Path     string    `json:"path,omitempty"` // escaped and truncated; "" if a residency rule excludes the gateway
	Status   int       `json:"status"`         // 499 = the client left before the response
	Millis   float64   `json:"ms"`             // until the end of the response, including forwarding to another node
	Bytes    int64     `json:"sent_bytes"`

	// Outcome is "served", "failed", "broken_off", "abandoned", "refused" or "canceled".
	Outcome string `json:"outcome,omitempty"`

	Trigger   string             `json:"trigger,omitempty"` // such as "cron" or "queue"; "" for other requests
	Caller    string             `json:"caller,omitempty"`  // the function that made the request, if any
	Entry     perigee.Region     `json:"entry"`             // region of the gateway that received the request
	EntryNode perigee.NodeID     `json:"entry_node"`
	Region    perigee.Region     `json:"region,omitempty"` // where the function ran; the entry region for cache hits
	Node      perigee.NodeID     `json:"node,omitempty"`
	Revision  perigee.RevisionID `json:"revision,omitempty"`
	Placement string             `json:"placement,omitempty"` // why it ran there: the reason in the Perigee-Receipt header
	ColdStart bool               `json:"cold_start,omitempty"`
	CacheHit  bool               `json:"cache_hit,omitempty"`

	Refused   bool   `json:"refused,omitempty"`   // the gateway responded with an error without running the function
	Exception bool   `json:"exception,omitempty"` // the function threw an exception, crashed or exceeded a limit
	Cause     string `json:"cause,omitempty"`     // short label of a refusal or failure, such as "rate" or "exception"
	Reason    string `json:"reason,omitempty"`    // the refusal or failure in plain words
	Rule      string `json:"rule,omitempty"`      // the responsible setting, as written in the manifest
	Hint      string `json:"hint,omitempty"`      // what to do about it

	// Parts divides Millis, with the largest part first.
	Parts []RequestPart `json:"parts,omitempty"`
}

// IsObjectEvent reports whether r is an event of a Durable Object. Such an event has the ID of the request that caused it,
// but has passed through no gateway.
func (r *Request) IsObjectEvent() bool { return r.Host == "" && r.Placement == "" && r.Node != "" }

// RequestPart is the time that a request has spent on one thing.
type RequestPart struct {
	Kind   string  `json:"kind"`           // such as "compute" or "sql"; see docs/write/testing-and-debugging.md
	Name   string  `json:"name,omitempty"` // the store, class, function or host that was called
	Calls  int     `json:"calls,omitempty"`
	Millis float64 `json:"ms"`
}

// TailQuery selects requests. A request must match every field that is set.
type TailQuery struct {
	Search
	Function string // "" = all functions that the key may see
	// Status lists alternatives: a code such as "404", a class such as "5xx", "refused", "exception", or "error", which
	// matches all 5xx responses, refusals and exceptions, and the requests that broke off or were abandoned.
	Status      []string
	Method      []string       // alternatives, in any letter case
	Path        string         // a path prefix, or a pattern for the whole path in which * matches any text
	Region      perigee.Region // the entry or the execution region
	Node        perigee.NodeID // the gateway that received the request
	MinDuration time.Duration

	Last   int  // begin with up to this many of the most recent requests; at most 1,000
	Follow bool // stream new requests until the context is canceled

	// Slowest makes Last select the slowest requests instead, and at most this many of each route.
	Slowest int
}

// Values encodes the query as URL parameters.
func (q *TailQuery) Values() url.Values {
	v := url.Values{
		"function": {q.Function}, "status": q.Status, "method": q.Method, "path": {q.Path}, "region": {string(q.Region)},
		"node": {string(q.Node)}, "min_duration": {q.MinDuration.String()}, "last": {strconv.Itoa(q.Last)},
	}
	q.AddTo(v)
	if q.Slowest != 0 {
		v.Set("slowest", strconv.Itoa(q.Slowest))
	}
	if q.Follow {
		v.Set("follow", "1")
	}
	return v
}

// TailEvent is one line of a request stream. Apart from Node, exactly one field is set.
type TailEvent struct {
	Node    perigee.NodeID `json:"node,omitempty"`
	Request *Request       `json:"request,omitempty"`
	Missed  uint64         `json:"missed,omitempty"`  // matching requests that Node skipped because there were too many
	Error   string         `json:"error,omitempty"`   // why the requests of Node are unavailable
	Resumed bool           `json:"resumed,omitempty"` // Node is available again after an Error
	// Withheld lists the functions whose requests are omitted because their residency excludes the queried node.
	Withheld []string `json:"withheld,omitempty"`
	// Omitted says that a jurisdiction keeps some events of Node from the queried node.
	Omitted string `json:"omitted,omitempty"`
	// Kept precedes the requests of Node.
	Kept *Kept `json:"kept,omitempty"`
	// CaughtUp follows the buffered requests. With Follow, every later request is either sent or counted in Missed.
	CaughtUp bool `json:"caught_up,omitempty"`
}

// MaxTailEvent is the maximum size of an encoded TailEvent.
const MaxTailEvent = 1 << 20

// Tail calls event for the buffered requests of all nodes, oldest first, and then, with q.Follow, for each request
// shortly after it finishes. If event returns an error, Tail stops and returns it.
func (c *Client) Tail(ctx context.Context, q TailQuery, event func(TailEvent) error) error {
	path := "/v1/requests?" + q.Values().Encode()
	return c.readEvents(ctx, eventStream{name: "tail", path: path, maxEvent: MaxTailEvent, follow: q.Follow}, event)
}

func (e TailEvent) isCaughtUp() bool { return e.CaughtUp }

// eventStream is an endpoint that sends one JSON event per line: first the buffered events, and then new ones.
type eventStream struct {
	name     string // for errors
	path     string
	maxEvent int  // in bytes
	follow   bool // the node does not end the stream after the buffered events
}

// readEvents calls event for each event of a stream. It returns an error if the stream ends early.
func (c *Client) readEvents[E interface{ isCaughtUp() bool }](ctx context.Context, s eventStream, event func(E) error) error {
	events, err := c.stream(ctx, http.MethodGet, s.path, nil)
	if err != nil {
		return err
	}
	defer events.Close()

	caughtUp := false
	in := bufio.NewScanner(events)
	in.Buffer(nil, s.maxEvent)
	for in.Scan() {
		if len(in.Bytes()) == 0 {
			continue // an empty line is a heartbeat
		}
		var e E
		if err := json.Unmarshal(in.Bytes(), &e); err != nil {
			return fmt.Errorf("%s through %s: read response: %w", s.name, c.name, cmp.Or(ctx.Err(), in.Err(), err))
		}
		caughtUp = caughtUp || e.isCaughtUp()
		if err := event(e); err != nil {
			return err
		}
	}
	if err := in.Err(); err != nil || s.follow || !caughtUp {
		return fmt.Errorf("%s through %s: the stream ended: %w", s.name, c.name, cmp.Or(ctx.Err(), err, io.ErrUnexpectedEOF))
	}
	return nil
}

// RequestLookup is the result of looking up a request by its ID.
type RequestLookup struct {
	// Request is nil if no node that responded still has the request, or if the key may not see its function.
	Request *Request `json:"request,omitempty"`
	// Events lists the failed events of the Durable Objects that the request called, oldest first.
	Events []*Request `json:"events,omitempty"`
	// Withheld is set instead of Request if a residency rule excludes the queried node. It says where to ask instead.
	Withheld string         `json:"withheld,omitempty"`
	Node     perigee.NodeID `json:"node,omitempty"`    // with Withheld: the node that has the request
	Missing  []TrafficNode  `json:"missing,omitempty"` // nodes that did not respond
}

// LookupRequest finds a request by its ID. Each gateway keeps a bounded number of requests in memory, and failed and
// slow ones on disk. The function's output for the request is available from Logs.
func (c *Client) LookupRequest(ctx context.Context, id string) (RequestLookup, error) {
	return c.get[RequestLookup](ctx, "/v1/requests?"+url.Values{"id": {id}}.Encode())
}
