package traffic

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
)

const (
	followInterval    = 250 * time.Millisecond // with maxQueuedPerFollower, limits a stream to 1,000 requests per second
	heartbeatInterval = time.Second
	peerIdleTimeout   = 5 * time.Second
	writeTimeout      = 10 * time.Second

	// SearchTimeout limits the wait for a node that still sends heartbeats while it searches its files.
	SearchTimeout = time.Minute
)

// localTail sends this node's matching requests to emit, for a client that is connected to the node relay. An empty
// list is a heartbeat.
func (s *Service) localTail(ctx context.Context, filter *Filter, key perigee.KeyID, relay perigee.NodeClaims, emit func([]admin.TailEvent) error) error {
	visible, err := s.scope(ctx, key)
	if err != nil {
		return err
	}
	residency := residencyCheck{view: s.cfg.View, nodes: []perigee.NodeClaims{s.cfg.Self, relay}}
	omitted := omissions{view: s.cfg.View, self: s.cfg.Self.ID, relay: relay}
	query := requestQuery{
		filter:    filter,
		allows:    func(r *request) bool { return visible(r.Function) && residency.allows(r) && omitted.allows(r) },
		heartbeat: func() error { return emit(nil) },
	}
	var f *follower
	if filter.query.Follow {
		f = &follower{match: s.matcher(&query)}
		defer s.cfg.Recorder.unfollow(f)
	}
	list, kept, err := s.backlog(ctx, query, f)
	if err != nil {
		return err
	}
	events := slices.Insert(s.events(list), 0, admin.TailEvent{Node: s.cfg.Self.ID, Kept: kept})
	if err := emit(append(omitted.appendNotice(events), admin.TailEvent{Node: s.cfg.Self.ID, CaughtUp: true})); err != nil || f == nil {
		return err
	}
	tick := time.NewTicker(followInterval)
	defer tick.Stop()
	for lastSent := time.Now(); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		list, missed := s.cfg.Recorder.next(f)
		events := omitted.appendNotice(s.events(list))
		if missed > 0 {
			events = append(events, admin.TailEvent{Node: s.cfg.Self.ID, Missed: missed})
		}
		if len(events) == 0 && time.Since(lastSent) < heartbeatInterval {
			continue
		}
		if err := emit(events); err != nil {
			return err
		}
		lastSent = time.Now()
	}
}

// omissions keeps the records of objects and tenants within their jurisdictions, and tells a stream once that it lacks some.
type omissions struct {
	view     func() *perigee.View
	self     perigee.NodeID
	relay    perigee.NodeClaims
	within   atomic.Value // the Within of an omitted event
	reported bool         // only appendNotice uses it
}

func (o *omissions) allows(r *request) bool {
	ok := manifest.MayRelay(o.view(), r.Within, o.relay)
	if !ok {
		o.within.Store(r.Within)
	}
	return ok
}

func (o *omissions) appendNotice(events []admin.TailEvent) []admin.TailEvent {
	within, omitted := o.within.Load().(string)
	if !omitted || o.reported {
		return events
	}
	o.reported = true
	return append(events, admin.TailEvent{Node: o.self, Omitted: manifest.RelayNotice(within, o.relay.ID, o.self)})
}

func (s *Service) events(list []request) []admin.TailEvent {
	events := make([]admin.TailEvent, len(list), len(list)+1)
	for i := range list {
		events[i] = admin.TailEvent{Node: s.cfg.Self.ID, Request: s.describe(&list[i])}
	}
	return events
}

// describe converts a request to the form of the admin API.
func (s *Service) describe(r *request) *admin.Request {
	out := &admin.Request{
		ID:        r.ID,
		Time:      r.Started.UTC(),
		Function:  r.Function,
		Method:    printable(r.Method),
		Host:      printable(r.Host),
		Path:      printable(r.Path),
		Status:    r.Status,
		Millis:    float64(r.Duration.Microseconds()) / 1000,
		Bytes:     r.Bytes,
		Outcome:   r.Outcome.String(),
		Trigger:   r.Trigger,
		Caller:    r.Caller,
		Entry:     cmp.Or(r.Entry, s.cfg.Self.Region),
		EntryNode: cmp.Or(r.EntryNode, s.cfg.Self.ID),
		Region:    r.Region,
		Node:      r.Node,
		Revision:  r.Revision,
		Placement: r.Placement,
		ColdStart: r.ColdStart,
		CacheHit:  r.CacheHit,
		Parts:     ParseParts(r.Timing()),
	}
	if f := r.Failure; f != nil {
		out.Refused, out.Exception, out.Cause = f.Refused, f.Exception, printable(f.Cause)
		out.Reason, out.Rule, out.Hint = printable(f.Message), printable(f.Rule), printable(f.Remedy)
	}
	return out
}

// ParseParts converts the value of edgeproxy.HeaderTiming.
func ParseParts(timing string) (parts []admin.RequestPart) {
	for _, p := range timeline.Decode(timing) {
		parts = append(parts, admin.RequestPart{
			Kind:   p.Kind.String(),
			Name:   p.Name,
			Calls:  p.Calls,
			Millis: float64(p.Duration.Microseconds()) / 1000,
		})
	}
	return parts
}

// printable replaces the characters that could control a terminal.
func printable(s string) string {
	return strings.Map(func(c rune) rune {
		if !unicode.IsPrint(c) {
			return '·'
		}
		return c
	}, s)
}

// serveNodeTail handles GET /requests on the control connection.
func (s *Service) serveNodeTail(w http.ResponseWriter, r *http.Request) {
	filter, err := parseFilter(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	peer, _ := peercall.PeerOf(r)
	out := newEventWriter(w)
	err = s.localTail(r.Context(), filter, perigee.KeyID(r.URL.Query().Get("key")), peer, func(events []admin.TailEvent) error {
		out.write(events...)
		if len(events) == 0 {
			out.heartbeat()
		}
		return out.flush()
	})
	if err != nil {
		out.write(admin.TailEvent{Error: err.Error()})
		_ = out.flush() // the peer may have disconnected
	}
}

// readNode sends the matching requests of any node, local or remote, to emit.
func (s *Service) readNode(ctx context.Context, p *perigee.Peer, filter *Filter, key perigee.KeyID, emit func([]admin.TailEvent) error) error {
	if p.ID == s.cfg.Self.ID {
		return s.localTail(ctx, filter, key, s.cfg.Self, emit)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(peerIdleTimeout, func() { cancel(fmt.Errorf("no data received for %v", peerIdleTimeout)) })
	defer idle.Stop()
	params := filter.query.Values()
	params.Set("key", string(key))
	resp, err := peercall.Get(ctx, s.cfg.Control(p.ID), "/requests?"+params.Encode())
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	defer resp.Body.Close()
	in := bufio.NewScanner(resp.Body)
	in.Buffer(nil, admin.MaxTailEvent)
	described := false
	for caughtUp := false; !caughtUp || filter.query.Follow; idle.Reset(peerIdleTimeout) {
		if !in.Scan() {
			return cmp.Or(context.Cause(ctx), in.Err(), errors.New("the node closed the stream"))
		}
		idle.Stop()
		if len(in.Bytes()) == 0 { // a slow client must not trigger the idle timeout
			continue
		}
		var e admin.TailEvent
		if err := json.Unmarshal(in.Bytes(), &e); err != nil {
			return cmp.Or(context.Cause(ctx), in.Err(), fmt.Errorf("read response: %w", err))
		}
		if e.Error != "" {
			return errors.New(e.Error)
		}
		e.Node, caughtUp = p.ID, caughtUp || e.CaughtUp
		var events []admin.TailEvent
		if !described && e.Kept == nil {
			events = append(events, admin.TailEvent{Node: p.ID, Kept: admin.KeptByEarlierRelease()})
		}
		described = true
		if r := e.Request; r == nil || filter.query.Matches(r.Time, r.Host, r.ID, r.Path, r.Reason) { // such a node ignores the search
			events = append(events, e)
		}
		if err := emit(events); err != nil {
			return err
		}
	}
	return nil
}

// eventWriter writes events as lines of JSON. After an error it writes nothing more, and flush returns the error.
type eventWriter struct {
	conn   *http.ResponseController
	buffer *bufio.Writer
	dirty  bool // something was written since the last flush
	err    error
}

func newEventWriter(w http.ResponseWriter) *eventWriter {
	w.Header().Set("Content-Type", "application/x-ndjson")
	return &eventWriter{conn: http.NewResponseController(w), buffer: bufio.NewWriter(w)}
}

func (w *eventWriter) write(events ...admin.TailEvent) {
	for i := 0; i < len(events) && w.err == nil; i++ {
		w.beginWrite()
		w.err = json.NewEncoder(w.buffer).Encode(&events[i])
	}
}

// heartbeat writes an empty line, so that both sides notice a lost connection.
func (w *eventWriter) heartbeat() {
	w.beginWrite()
	if w.err == nil {
		w.err = w.buffer.WriteByte('\n')
	}
}

func (w *eventWriter) beginWrite() {
	w.dirty = true
	_ = w.conn.SetWriteDeadline(time.Now().Add(writeTimeout)) // if unsupported, the connection's timeouts apply
}

func (w *eventWriter) flush() error {
	if w.err == nil && w.dirty {
		w.dirty, w.err = false, cmp.Or(w.buffer.Flush(), w.conn.Flush())
	}
	return w.err
}
