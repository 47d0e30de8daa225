// Package logs buffers recent function logs in memory, saves them in a traffic.Archive, and searches or streams them
// across nodes. Callers are responsible for authorization.
package logs

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/runtime"
)

// Logs are stored only on the node that produced them. Peers read them with GET /logs/{function} on the control
// connection and forward them to the client:
//
//	?last=<lines>&follow=1, and the parameters of an admin.Search
//
// The response has one LogEvent per line: a Kept event, the earlier lines, a CaughtUp event and, with follow, new lines.
// Empty lines serve as heartbeats so that both sides detect a lost connection.

const (
	maxLinesPerBatch    = 200
	heartbeatInterval   = time.Second      // interval between empty lines on an idle stream
	peerIdleTimeout     = 5 * time.Second  // idle timeout after which a node is considered down
	batchWriteTimeout   = 10 * time.Second // write timeout per batch; lines dropped in the meantime are counted
	reconnectInterval   = time.Second      // interval between reconnection attempts
	maxFollowingClients = 100              // clients that may follow logs on one node at the same time
)

// Query selects log lines.
type Query struct {
	Function string
	search   admin.Search
	last     int // the number of earlier lines
	follow   bool
	Node     perigee.NodeID     // "" = all nodes; used only by the admin API
	relay    perigee.NodeClaims // the node to which the client is connected
}

func (q Query) path() string {
	v := url.Values{"last": {strconv.Itoa(q.last)}}
	q.search.AddTo(v)
	if q.follow {
		v.Set("follow", "1")
	}
	return "/logs/" + url.PathEscape(q.Function) + "?" + v.Encode()
}

func ParseQuery(r *http.Request) (q Query, err error) {
	q.Function, q.follow, q.Node = r.PathValue("function"), r.URL.Query().Get("follow") == "1", perigee.NodeID(r.URL.Query().Get("node"))
	if q.search, err = admin.ParseSearch(r.URL.Query()); err != nil {
		return q, err
	}
	byDefault := admin.DefaultLastLines
	if !q.search.Since.IsZero() { // the client wants a whole period
		byDefault = admin.MaxLastLines
	}
	last := cmp.Or(r.URL.Query().Get("last"), strconv.Itoa(byDefault))
	if q.last, err = strconv.Atoi(last); err != nil || q.last < 1 || q.last > admin.MaxLastLines {
		return q, fmt.Errorf("invalid parameter last=%.40q: expected 1 to %d", last, admin.MaxLastLines)
	}
	return q, perigee.CheckLabel(q.Function)
}

// Logs reads function logs from this node and its peers.
type Logs struct {
	lines            *Lines
	followingClients atomic.Int32
	self             perigee.NodeClaims
	gossip           cluster
	controlTransport func(perigee.NodeID) http.RoundTripper
}

// New returns a Logs that reads this node's lines from buffer.
func New(buffer *Lines, self perigee.NodeClaims, g *gossip.Gossip, control func(perigee.NodeID) http.RoundTripper) *Logs {
	return &Logs{lines: buffer, self: self, gossip: g, controlTransport: control}
}

// cluster is the part of gossip.Gossip that Logs uses.
type cluster interface {
	View() *perigee.View
	Members() []gossip.Member
}

// localLogs sends this node's lines to emit until they are exhausted, ctx is canceled or emit fails. An empty batch is
// a heartbeat.
func (l *Logs) localLogs(ctx context.Context, q Query, emit func([]admin.LogEvent) error) error {
	if q.follow {
		if l.followingClients.Add(1) > maxFollowingClients {
			l.followingClients.Add(-1)
			return fmt.Errorf("%d clients are already following logs on this node: try again later", maxFollowingClients)
		}
		defer l.followingClients.Add(-1)
	}

	r := l.lines.newReader(q.Function, q.search.Since)
	defer r.close()
	s := &localStream{Logs: l, query: q, emit: emit}
	if err := s.sendEarlierLines(ctx, r); err != nil || !q.follow {
		return err
	}
	return s.sendNewLines(ctx, r)
}

func (l *Logs) logEvent(line *runtime.Line) admin.LogEvent {
	return admin.LogEvent{Node: l.self.ID, Line: &admin.LogLine{
		Time:     line.Time,
		Node:     l.self.ID,
		Region:   l.self.Region,
		Function: line.Function,
		Revision: line.Revision,
		Host:     line.Host,
		Request:  line.Request,
		Trace:    line.Trace,
		Level:    line.Level.String(),
		Text:     line.Text,
	}}
}

// logWriter writes events to a response, each batch within batchWriteTimeout.
type logWriter struct {
	conn *http.ResponseController
	w    *bufio.Writer
	enc  *json.Encoder
}

func newLogWriter(w http.ResponseWriter) *logWriter {
	w.Header().Set("Content-Type", "application/x-ndjson")
	b := bufio.NewWriter(w)
	return &logWriter{http.NewResponseController(w), b, json.NewEncoder(b)}
}

func (l *logWriter) write(events []admin.LogEvent) error {
	_ = l.conn.SetWriteDeadline(time.Now().Add(batchWriteTimeout)) // if unsupported, the connection's timeouts apply
	for i := range events {
		if err := l.enc.Encode(&events[i]); err != nil {
			return err
		}
	}
	if len(events) == 0 {
		if err := l.w.WriteByte('\n'); err != nil {
			return err
		}
	}
	if err := l.w.Flush(); err != nil {
		return err
	}
	return l.conn.Flush()
}

// ServeNodeLogs handles GET /logs/{function} on the control connection.
func (l *Logs) ServeNodeLogs(w http.ResponseWriter, r *http.Request) {
	q, err := ParseQuery(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	q.relay, _ = peercall.PeerOf(r)
	out := newLogWriter(w)
	if err := l.localLogs(r.Context(), q, out.write); err != nil {
		_ = out.write([]admin.LogEvent{{Node: l.self.ID, Error: err.Error()}}) // the client may have disconnected
	}
}

// readLogs sends the lines of any member, local or remote, to emit.
func (l *Logs) readLogs(ctx context.Context, p *perigee.Peer, q Query, emit func([]admin.LogEvent) error) error {
	if p.ID == l.self.ID {
		q.relay = l.self
		return l.localLogs(ctx, q, emit)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idleTimer := time.AfterFunc(peerIdleTimeout, func() { cancel(fmt.Errorf("no data received for %v", peerIdleTimeout)) })
	defer idleTimer.Stop()

	resp, err := peercall.Get(ctx, l.controlTransport(p.ID), q.path())
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return err
	}
	defer resp.Body.Close()

	body := io.Reader(resp.Body)
	if !q.follow {
		body = io.LimitReader(body, maxPeerBacklogBytes)
	}
	in := bufio.NewScanner(body)
	in.Buffer(nil, admin.MaxLogEvent)
	described := false
	for in.Scan() {
		idleTimer.Reset(peerIdleTimeout)
		if len(in.Bytes()) == 0 { // a heartbeat
			continue
		}

		var e admin.LogEvent
		if err := json.Unmarshal(in.Bytes(), &e); err != nil {
			return fmt.Errorf("read response: %w", err)
		}
		if e.Error != "" {
			return errors.New(e.Error)
		}

		// The source comes from the request, so a peer cannot attribute lines to another node or function.
		e.Node = p.ID
		if e.Line != nil {
			e.Line.Node, e.Line.Region, e.Line.Function = p.ID, p.Region, q.Function
		}
		var events []admin.LogEvent
		if !described && e.Kept == nil {
			events = append(events, admin.LogEvent{Node: p.ID, Kept: admin.KeptByEarlierRelease()})
		}
		described = true
		if l := e.Line; l == nil || q.search.Matches(l.Time, l.Host, l.Request, l.Text) { // such a node ignores the search
			events = append(events, e)
		}
		idleTimer.Stop() // a slow client must not trigger the peer's idle timeout
		if err := emit(events); err != nil {
			return err
		}
		idleTimer.Reset(peerIdleTimeout)
	}

	switch err := in.Err(); {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		return fmt.Errorf("read response: %w", err)
	case q.follow:
		return errors.New("the node closed the log stream")
	}
	return nil
}

// maxPeerBacklogBytes limits the size of a peer's earlier lines.
const maxPeerBacklogBytes = (admin.MaxLastLines + 1) * admin.MaxLogEvent

// mergedLogs returns a function's earlier lines in time order, followed by errors for the nodes that did not respond.
func (l *Logs) mergedLogs(ctx context.Context, q Query, only perigee.NodeID) []admin.LogEvent {
	members, err := peercall.Select(l.gossip.Members(), only)
	if err != nil {
		return []admin.LogEvent{{Node: only, Error: err.Error()}, {CaughtUp: true}}
	}

	var mu sync.Mutex // guards m, which takes each part of a stream as it arrives
	m := logMerger{limit: q.last}
	ctx, cancel := context.WithTimeoutCause(ctx, traffic.SearchTimeout, fmt.Errorf("no response within %v", traffic.SearchTimeout))
	defer cancel()
	read := func(ctx context.Context, p *perigee.Peer) (peercall.None, error) {
		return peercall.None{}, l.readLogs(ctx, p, q, func(events []admin.LogEvent) error {
			mu.Lock()
			defer mu.Unlock()
			m.add(events)
			return nil
		})
	}
	var rest []admin.LogEvent
	for a := range peercall.AskAllPatiently(ctx, members, read) {
		if a.Err != nil {
			rest = append(rest, admin.LogEvent{Node: a.From.ID, Error: a.Err.Error()})
		}
	}
	return append(append(m.sorted(), rest...), admin.LogEvent{CaughtUp: true})
}

// logMerger merges the events of several nodes in time order.
type logMerger struct {
	limit              int // the most lines to keep; older ones are dropped
	lines              []admin.LogEvent
	missingLineNotices []admin.LogEvent
	droppedLines       uint64 // lines dropped because of the limit
}

func (m *logMerger) add(events []admin.LogEvent) {
	for _, e := range events {
		switch {
		case e.Line != nil:
			m.lines = append(m.lines, e)
		case e.Missed > 0, e.Omitted != "", e.Kept != nil:
			m.missingLineNotices = append(m.missingLineNotices, e)
		}
	}
	if len(m.lines) > m.limit+m.limit/4 {
		m.trim()
	}
}

func (m *logMerger) trim() {
	slices.SortStableFunc(m.lines, func(a, b admin.LogEvent) int { return a.Line.Time.Compare(b.Line.Time) })
	if over := len(m.lines) - m.limit; over > 0 {
		m.droppedLines += uint64(over)
		m.lines = slices.Delete(m.lines, 0, over)
	}
}

// sorted returns the notices about missing lines followed by the lines, oldest first.
func (m *logMerger) sorted() []admin.LogEvent {
	m.trim()
	if m.droppedLines > 0 {
		m.missingLineNotices = append(m.missingLineNotices, admin.LogEvent{Missed: m.droppedLines})
	}
	return append(m.missingLineNotices, m.lines...)
}

// Serve writes the logs that q selects to the response.
func (l *Logs) Serve(w http.ResponseWriter, r *http.Request, q Query) {
	out := newLogWriter(w)
	if q.follow {
		l.followLogs(r.Context(), q, q.Node, out.write)
		return
	}
	_ = out.write(l.mergedLogs(r.Context(), q, q.Node)) // the client may have disconnected
}
