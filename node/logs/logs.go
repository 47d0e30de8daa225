// Package logs keeps the last lines that guests logged on a node, in memory, and gives a reader those of all nodes in one
// order, or as they come. It writes no file, since a residency may keep the lines in a region, and it does not know who
// may read.
package logs

import (
	"bufio"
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
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/runtime"
)

// Guests' lines stay on the node where they were written. GET /logs/{function} on the control connection
// gives them to another node, which passes them on to who asked and keeps nothing:
//
//	?since=<Unix nanoseconds>&follow=1   lines of LogEvent: those that are kept, then "caught up", then,
//	                                     with follow, new ones as they come
//
// While there is no new line an empty one is sent now and then, so that both sides notice when the other
// is gone.

const (
	logBatch     = 200              // lines that are sent at a time
	logBeat      = time.Second      // between two signs of life
	logSilence   = 5 * time.Second  // without one: the node is gone
	logStall     = 10 * time.Second // how long a reader may take for a batch; lines that are dropped meanwhile are counted
	logRedial    = time.Second      // between two looks for nodes that are not followed
	maxFollowers = 100              // on one node
	maxMerged    = 20_000           // lines of one answer, the newest
)

// Query is which lines are asked for.
type Query struct {
	Function string
	since    time.Time // zero = all that are kept
	follow   bool
	Node     perigee.NodeID // "" = of all; for people only
}

func (q Query) path() string {
	v := url.Values{}
	if !q.since.IsZero() {
		v.Set("since", strconv.FormatInt(q.since.UnixNano(), 10))
	}
	if q.follow {
		v.Set("follow", "1")
	}
	return "/logs/" + url.PathEscape(q.Function) + "?" + v.Encode()
}

func ParseQuery(r *http.Request) (q Query, err error) {
	q.Function, q.follow, q.Node = r.PathValue("function"), r.URL.Query().Get("follow") == "1", perigee.NodeID(r.URL.Query().Get("node"))
	if s := r.URL.Query().Get("since"); s != "" {
		ns, err := strconv.ParseInt(s, 10, 64)
		if err != nil {
			return q, fmt.Errorf("since=%.40q: want Unix nanoseconds", s)
		}
		q.since = time.Unix(0, ns)
	}
	return q, perigee.CheckLabel(q.Function)
}

// Logs are the lines of guests on all nodes: those that are kept here, and those that others give.
type Logs struct {
	lines     *Lines
	followers atomic.Int32
	self      perigee.NodeClaims
	gossip    *gossip.Gossip
	control   func(perigee.NodeID) http.RoundTripper
}

// New returns the logs of a node that keeps these lines.
func New(kept *Lines, self perigee.NodeClaims, g *gossip.Gossip, control func(perigee.NodeID) http.RoundTripper) *Logs {
	return &Logs{lines: kept, self: self, gossip: g, control: control}
}

// ownLogs sends this node's lines to emit, until there are no more, ctx ends, or emit fails. An event
// without anything is a sign of life.
func (l *Logs) ownLogs(ctx context.Context, q Query, emit func([]admin.LogEvent) error) error {
	if q.follow {
		if l.followers.Add(1) > maxFollowers {
			l.followers.Add(-1)
			return fmt.Errorf("%d clients are already following logs on this node: try again later", maxFollowers)
		}
		defer l.followers.Add(-1)
	}
	r := l.lines.open(q.Function, q.since)
	defer r.close()
	beat := time.NewTicker(logBeat)
	defer beat.Stop()
	behind := true
	for {
		list, missed, wake := r.read(logBatch)
		events := make([]admin.LogEvent, 0, len(list)+1)
		if missed > 0 {
			events = append(events, admin.LogEvent{Node: l.self.ID, Missed: missed})
		}
		for i := range list {
			events = append(events, l.logEvent(&list[i]))
		}
		if len(list) == 0 && behind {
			behind = false
			events = append(events, admin.LogEvent{Node: l.self.ID, CaughtUp: true})
		}
		if len(events) > 0 {
			if err := emit(events); err != nil {
				return err
			}
		}
		if len(list) > 0 {
			continue
		}
		if !q.follow {
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-wake:
		case <-beat.C:
			if err := emit(nil); err != nil {
				return err
			}
		}
	}
}

func (l *Logs) logEvent(line *runtime.Line) admin.LogEvent {
	return admin.LogEvent{Node: l.self.ID, Line: &admin.LogLine{
		Time: line.Time, Node: l.self.ID, Region: l.self.Region, Function: line.Function, Revision: line.Revision,
		Request: line.Request, Level: line.Level.String(), Text: line.Text,
	}}
}

// logWriter writes events to a response, each batch within logStall.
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
	_ = l.conn.SetWriteDeadline(time.Now().Add(logStall)) // where it can't be set, the connection's own limits hold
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

// ServeNodeLogs is GET /logs/{function} on the control connection.
func (l *Logs) ServeNodeLogs(w http.ResponseWriter, r *http.Request) {
	q, err := ParseQuery(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	out := newLogWriter(w)
	if err := l.ownLogs(r.Context(), q, out.write); err != nil {
		_ = out.write([]admin.LogEvent{{Node: l.self.ID, Error: err.Error()}}) // a reader that is gone needs no reason
	}
}

// readLogs is ownLogs for any member.
func (l *Logs) readLogs(ctx context.Context, p *perigee.Peer, q Query, emit func([]admin.LogEvent) error) error {
	if p.ID == l.self.ID {
		return l.ownLogs(ctx, q, emit)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(logSilence, func() { cancel(fmt.Errorf("no data received for %v", logSilence)) })
	defer silent.Stop()
	resp, err := control.Get(ctx, l.control(p.ID), q.path())
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return err
	}
	defer resp.Body.Close()
	body := io.Reader(resp.Body)
	if !q.follow {
		body = io.LimitReader(body, maxKeptLogs)
	}
	in := bufio.NewScanner(body)
	in.Buffer(nil, admin.MaxLogEvent)
	for in.Scan() {
		silent.Reset(logSilence)
		if len(in.Bytes()) == 0 {
			continue
		}
		var e admin.LogEvent
		if err := json.Unmarshal(in.Bytes(), &e); err != nil {
			return fmt.Errorf("read response: %w", err)
		}
		if e.Error != "" {
			return errors.New(e.Error)
		}
		if e.Node = p.ID; e.Line != nil {
			e.Line.Node, e.Line.Region, e.Line.Function = p.ID, p.Region, q.Function
		}
		silent.Stop() // while the reader takes its time
		if err := emit([]admin.LogEvent{e}); err != nil {
			return err
		}
		silent.Reset(logSilence)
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

// maxKeptLogs bounds what a node says: JSON may make six bytes of each.
const maxKeptLogs = 6*keepBytes + keepLines*512

// mergedLogs returns what is kept of the function's lines, by time, and after them which nodes did not
// answer.
func (l *Logs) mergedLogs(ctx context.Context, q Query, only perigee.NodeID) []admin.LogEvent {
	var mu sync.Mutex // guards m and rest
	var m merger
	var rest []admin.LogEvent
	err := control.AskAll(ctx, l.gossip.Members(), only, func(ctx context.Context, p *perigee.Peer) error {
		return l.readLogs(ctx, p, q, func(events []admin.LogEvent) error {
			mu.Lock()
			defer mu.Unlock()
			m.add(events)
			return nil
		})
	}, func(p *perigee.Peer, err error) {
		mu.Lock()
		defer mu.Unlock()
		rest = append(rest, admin.LogEvent{Node: p.ID, Error: err.Error()})
	})
	if err != nil {
		rest = append(rest, admin.LogEvent{Node: only, Error: err.Error()})
	}
	return append(append(m.sorted(), rest...), admin.LogEvent{CaughtUp: true})
}

// merger brings the events of several nodes into one order.
type merger struct {
	lines  []admin.LogEvent
	others []admin.LogEvent
	cut    uint64 // lines that were too many
}

func (m *merger) add(events []admin.LogEvent) {
	for _, e := range events {
		switch {
		case e.Line != nil:
			m.lines = append(m.lines, e)
		case e.Missed > 0:
			m.others = append(m.others, e)
		}
	}
	if len(m.lines) > 2*maxMerged {
		m.trim()
	}
}

func (m *merger) trim() {
	slices.SortStableFunc(m.lines, func(a, b admin.LogEvent) int { return a.Line.Time.Compare(b.Line.Time) })
	if over := len(m.lines) - maxMerged; over > 0 {
		m.cut += uint64(over)
		m.lines = slices.Delete(m.lines, 0, over)
	}
}

// sorted returns the lines, oldest first, after what is to be said of lines that are missing.
func (m *merger) sorted() []admin.LogEvent {
	m.trim()
	if m.cut > 0 {
		m.others = append(m.others, admin.LogEvent{Missed: m.cut})
	}
	return append(m.others, m.lines...)
}

// Serve answers with the lines of all nodes, or of the one that the query names.
func (l *Logs) Serve(w http.ResponseWriter, r *http.Request, q Query) {
	out := newLogWriter(w)
	if q.follow {
		l.followLogs(r.Context(), q, q.Node, out.write)
		return
	}
	_ = out.write(l.mergedLogs(r.Context(), q, q.Node)) // a reader that is gone needs nothing
}
