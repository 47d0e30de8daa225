package object

import (
	"context"
	"crypto/rand"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
)

// Both ends of a link between nodes send heartbeats. After this much silence:
const (
	// suspectAfter keeps new calls back, so that they survive a failover. It also ends the link if there is another primary.
	suspectAfter = 3 * heartbeatInterval
	// lostAfter ends the link.
	lostAfter = group.SilenceLimit
)

// linkIdleTime is how long a link between nodes stays open without calls. Opening it again takes a round trip; see OpenLink.
const linkIdleTime = time.Minute

// connection is a link's connection to one session. It implements receiver.
type connection struct {
	link   *link
	out    *pipe
	ctx    context.Context
	cancel context.CancelFunc

	fromSession *pipe // set if the session is in this process

	// These are set unless the session is in this process.
	in      *inbound
	body    io.Closer
	primary perigee.NodeID
	session string // its ID
}

// localDial is in the context of a request from this process. serveLink fills it if this node is the primary.
type localDial struct {
	request *http.Request
	conn    *connection
	done    bool
}

type localDialKey struct{}

// connect opens a session at the primary, and waits out a failover.
func (l *link) connect() (*connection, error) {
	s, conn := l.router.service, &connection{link: l}
	conn.ctx, conn.cancel = context.WithCancel(s.ctx)
	local := &localDial{conn: conn}
	l.dials++
	query := url.Values{paramPayloads: {""}, paramCaller: {s.id}, paramDial: {strconv.FormatUint(l.dials, 10)}}
	r, _ := http.NewRequestWithContext(context.WithValue(conn.ctx, localDialKey{}, local), http.MethodPost, "http://perigee/?"+query.Encode(), nil) // the URL is valid
	local.request = r
	call := s.newCall(l.key, r)
	call.Stream = func() io.ReadCloser {
		if conn.out != nil {
			conn.out.Close()
		}
		conn.out = newPipe(nil)
		return conn.out
	}
	resp, err := s.cfg.Groups.Route(call)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = group.ResponseError(resp)
		resp.Body.Close()
	}
	if err != nil {
		conn.cancel()
		if conn.out != nil {
			conn.out.Close()
		}
		return nil, err
	}
	if !local.done {
		conn.in, conn.body, conn.primary = newInbound(resp.Body, conn), resp.Body, perigee.NodeID(resp.Header.Get(headerNode))
		conn.session = resp.Header.Get(headerSession)
		conn.out.splitLargeFrames()
	}
	return conn, nil
}

// headerNode in the response that opens a session names its node.
const headerNode = "Perigee-Node"

// paramCaller in the request that opens a session identifies the calling process, and paramDial numbers its connections.
const (
	paramCaller = "caller"
	paramDial   = "dial"
)

// Nodes of 0.10 use these parts of the protocol only if the request or the response that opens a session announces them.
const (
	paramPayloads     = "payloads"
	headerReadsClient = "Perigee-Reads-Client"
	headerReadsTrace  = "Perigee-Reads-Trace"
	headerCells       = "Perigee-Cells"
)

// newCall returns the call that opens a session. That changes nothing, so it can be repeated.
func (s *Service) newCall(key group.Key, r *http.Request) *group.Call {
	return &group.Call{
		Kind:       s.kind,
		Function:   key.Function,
		Cell:       key.Cell,
		Name:       "calls",
		Request:    r,
		Repeatable: true,
		ReadOnly:   true,
	}
}

// receiveLink serves a link from another node or process. If this node is not the primary, the sender opens another one.
func (s *Service) receiveLink(function, _ string, r *http.Request) (*http.Response, error) {
	return s.cfg.Groups.ServeForwarded(s.newCall(group.Key{Function: function, Cell: group.CellOf(r)}, r))
}

// serveLink opens a session or its bulk stream, or answers a search. It implements group.Kind.Serve.
func (s *Service) serveLink(_ context.Context, g *replica.Group, c *group.Call) (*http.Response, error) {
	r := c.Request
	if err := s.cfg.Store.CheckOpen(g); err != nil {
		return nil, err
	}
	t, err := s.termOf(c.Key(), g)
	if err != nil {
		return nil, err
	}

	query := r.URL.Query()
	if query.Has(paramOwns) {
		return s.serveOwns(g, c)
	}
	if id := query.Get(paramSession); id != "" {
		return t.serveBulkStream(r, id)
	}
	return s.openSession(t, r, query)
}

// openSession starts a session in a term. A caller in this process exchanges frames through a pair of pipes, and any
// other through the bodies of the request and the response.
func (s *Service) openSession(t *term, r *http.Request, query url.Values) (*http.Response, error) {
	local, _ := r.Context().Value(localDialKey{}).(*localDial)
	isLocal := local != nil && local.request == r
	session := &session{
		term:      t,
		out:       newPipe(nil),
		caller:    query.Get(paramCaller),
		calls:     map[uint64]*servedCall{},
		redirects: map[objectKey]mailbox.Frame{},
	}
	session.dial, _ = strconv.ParseUint(query.Get(paramDial), 10, 64) // every caller sends a number
	t.endSessionsBefore(session)                                      // a call delayed in an abandoned session must not run after those of this one

	header := http.Header{headerNode: {string(s.cfg.Self.ID)}, headerReadsClient: {"1"}, headerReadsTrace: {"1"}, headerCells: {"1"}}
	if isLocal {
		session.out.to, session.out.running = local.conn, true // until connection.start
	} else {
		session.in = newInbound(r.Body, session)
		session.id = rand.Text()
		session.out.splitLargeFrames()
		header.Set(headerSession, session.id)
	}

	if !t.addSession(session) {
		// The term admits no more sessions. This error makes the router look for the primary again.
		return nil, replica.ErrNotLeader
	}

	if isLocal {
		local.done = true
		if local.conn.out != nil {
			// This pipe is left from an earlier attempt to reach a primary on another node.
			local.conn.out.Close()
		}
		local.conn.out, local.conn.fromSession = newPipe(session), session.out
		return group.Respond(r, http.StatusOK, header, nil), nil
	}

	go session.in.deliver()
	go session.watch(r.Context())
	session.out.push(heartbeat) // the response begins with its first bytes
	return streamResponse(r, header, session.out), nil
}

func streamResponse(r *http.Request, header http.Header, body io.ReadCloser) *http.Response {
	resp := group.Respond(r, http.StatusOK, header, nil)
	resp.Header.Del("Content-Length")
	resp.ContentLength, resp.Body = -1, body
	return resp
}

// start receives frames, once the link knows the connection.
func (c *connection) start() {
	if p := c.fromSession; p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running = false
		p.wakeLocked()
		return
	}
	go c.in.deliver()
	go c.watch()
	go c.runBulkStream()
}

func (c *connection) receive(f frame) { c.link.receive(c, f) }

func (c *connection) end() {
	c.link.disconnect(c)
	c.out.Close()
	c.cancel()
}

// isSuspect reports whether a call that is sent now would probably be lost.
func (c *connection) isSuspect() bool { return c.in != nil && c.in.silence() > suspectAfter }

// watch ends a connection to another node when that is gone, or when the link is idle.
func (c *connection) watch() {
	defer c.body.Close()
	defer c.end()
	l := c.link
	for backoff.Sleep(c.ctx, heartbeatInterval/2) {
		silence := c.in.silence()
		if silence > lostAfter || (silence > suspectAfter && l.router.service.cfg.Groups.CellPrimary(l.key) != c.primary) {
			return
		}
		l.router.mu.Lock()
		idle := len(l.calls) == 0 && time.Since(l.activeAt) > linkIdleTime
		if idle && l.conn == c {
			l.conn = nil
		}
		l.flushLocked()
		l.router.mu.Unlock()
		if idle {
			return
		}
	}
}
