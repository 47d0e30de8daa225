package edgeproxy

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/cache"
	"github.com/perigee-edge/perigee/placement"
)

// hopResponder is the response writer of a hop, with the methods of the mesh protocol.
type hopResponder interface {
	http.ResponseWriter
	Accept(perigee.Load)                             // signals that the guest is about to start; call before Write
	Refuse(perigee.RefuseCode, perigee.Load, string) // rejects the hop and names the exhausted limit; must be the last call
	SetLoad(perigee.Load)                            // sets the load reported at the end of the response
}

// minTimeToStart is the minimum remaining time for which starting a guest is worthwhile.
const minTimeToStart = 2 * time.Millisecond

// HopHandler serves requests that other nodes send here. Its response writers must have the methods
// Accept, Refuse and SetLoad of package peerlink's Responder.
func (p *Proxy) HopHandler() http.Handler { return http.HandlerFunc(p.serveHop) }

func (p *Proxy) serveHop(w http.ResponseWriter, r *http.Request) {
	hw, ok := w.(hopResponder)
	if !ok {
		http.Error(w, "forwarded requests are accepted only over the mesh", http.StatusInternalServerError)
		return
	}
	if len(r.Header[hopPass]) > 0 {
		p.servePass(hw, r)
		return
	}
	m, err := parseHop(r.Header)
	if err != nil {
		p.log.Warn("malformed hop", "err", err)
		p.refuseHop(hw, perigee.RefusedNotAllowed, perigee.Load{}, "")
		return
	}
	load := p.cfg.Local.Load(m.revision)
	fn, code := p.mayRun(r, &m, load)
	if code != "" {
		p.refuseHop(hw, code, load, "")
		return
	}
	if !p.hops.enter() {
		p.refuseHop(hw, perigee.RefusedDraining, load, "")
		return
	}
	defer p.hops.leave()
	span := p.hopSpan(r.Header, m.function)
	outcome := p.runHop(hw, r, &m, fn)
	p.endHopSpan(span, &m, outcome)
	p.metrics.served.WithLabelValues(outcome).Inc()
	if outcome == hopCutOff || outcome == hopGivenUp {
		panic(http.ErrAbortHandler)
	}
	hw.SetLoad(p.cfg.Local.Load(m.revision))
}

func (p *Proxy) refuseHop(w hopResponder, code perigee.RefuseCode, load perigee.Load, limit string) {
	p.metrics.served.WithLabelValues(string(code)).Inc()
	w.Refuse(code, load, limit)
}

// mayRun validates a hop against this node's View. It returns the function or a refusal code.
func (p *Proxy) mayRun(r *http.Request, m *hopMeta, load perigee.Load) (*perigee.Function, perigee.RefuseCode) {
	v := p.cfg.View()
	if p.cfg.Peer != nil {
		if from, ok := p.cfg.Peer(r); !ok || from.ID != m.entry || from.Region != m.entryRegion {
			p.log.Warn("rejected a forwarded request whose entry node does not match its sender", "peer", from.ID, "entry", m.entry, "region", m.entryRegion)
			return nil, perigee.RefusedNotAllowed
		}
	}
	self, fn := v.Observed.Nodes[p.cfg.Self], v.Desired.Functions[m.function]
	switch {
	case m.entry == p.cfg.Self, len(m.path) != 1, slices.Contains(m.path, p.cfg.Self):
		p.log.Warn("rejected a request that looped or was forwarded more than once", "entry", m.entry, "function", m.function)
		return nil, perigee.RefusedNotAllowed
	case p.draining.Load() || self != nil && self.Draining:
		return nil, perigee.RefusedDraining
	case self == nil, fn == nil: // reject, because the placement rules are unknown
		return nil, perigee.RefusedNotHere
	}
	if _, ok := placement.AllowedFrom(fn.Policy(), m.region, self.NodeClaims, v.Desired.Regions); !ok {
		return nil, perigee.RefusedNotAllowed
	}
	mine := p.rollout(v, fn).On(fn, self) // nil if this node currently runs no revision
	loaded := load.Slots > 0 || self.Revisions[m.revision] == perigee.Warm
	switch {
	case !slices.Contains(fn.History, m.revision) && fn.Live.ID != m.revision:
		return nil, perigee.RefusedNotHere
	case !loaded && !m.cold, !loaded && (mine == nil || mine.Live.ID != m.revision):
		return nil, perigee.RefusedNotHere
	case m.timeout > 0 && m.timeout < minTimeToStart:
		return nil, perigee.RefusedDeadline
	}
	return fn, ""
}

// Outcomes of an accepted hop. Refusal codes are also used as outcomes.
const (
	hopServed   = "ok"
	hopFaulted  = "fault"
	hopGivenUp  = "given-up"
	hopInternal = "internal"
	hopCutOff   = "cut-off"
)

// runHop runs a function for a peer and returns the outcome.
func (p *Proxy) runHop(hw hopResponder, r *http.Request, m *hopMeta, fn *perigee.Function) string {
	ctx := r.Context()
	w := &hopResponseWriter{w: hw, began: time.Now(), load: func() perigee.Load { return p.cfg.Local.Load(m.revision) }, alone: m.alone, tunnels: &p.tunnels}
	switch {
	case m.upgrade != "":
		ctx, w.lift, w.tunnel.end = withHandshakeTimeout(ctx, cmp.Or(m.timeout, headWait))
		defer w.tunnel.end(nil)
		defer p.tunnels.remove(&w.tunnel)
	case m.timeout > 0:
		var cancel func()
		w.idle, cancel = withIdleTimeout(ctx, m.timeout, max(m.timeout, time.Duration(fn.Live.Manifest.Limits.Timeout)))
		defer cancel()
		ctx = w.idle
		if r.Body != nil && r.Body != http.NoBody {
			r.Body = progressBody{r.Body, w.idle}
		}
	}
	if m.depth > 0 {
		ctx = perigee.WithCall(ctx, m.depth, m.caller)
	}
	r = r.WithContext(ctx)
	dropInternal(r.Header)
	if m.upgrade != "" {
		r.Header["Upgrade"] = []string{m.upgrade}
	}
	m.addGuestHeaders(r.Header, p.cfg.Region, r.Host)
	if r.RemoteAddr = ""; m.client != "" {
		r.RemoteAddr = net.JoinHostPort(m.client, "0")
	}
	r.RequestURI = r.URL.RequestURI()
	if major, minor, ok := http.ParseHTTPVersion(m.version); ok {
		r.Proto, r.ProtoMajor, r.ProtoMinor = m.version, major, minor
	}
	result, err := p.cfg.Local.Invoke(ctx, fn, m.revision, w, r)
	w.Report(result)
	if err == nil {
		w.WriteHeader(http.StatusOK)
		cleanTrailerKeys(w.Header())
		if w.fuelPending && !w.sized {
			w.Header()[http.TrailerPrefix+hopFuel] = []string{strconv.FormatUint(result.Fuel, 10)}
		}
		if err = w.headerErr; err == nil {
			return hopServed
		}
	}
	if w.wrote {
		return hopCutOff
	}
	return p.answerFailure(ctx, w, m, err)
}

// answerFailure tells the entry node why there is no response.
func (p *Proxy) answerFailure(ctx context.Context, w *hopResponseWriter, m *hopMeta, err error) string {
	var (
		hop   *perigee.HopError
		guest *GuestError
	)
	clear(w.Header())
	w.headerErr = nil
	tell := func(status int, name, value string) {
		w.extra[name] = []string{value}
		w.WriteHeader(status)
	}
	w.extra = http.Header{}
	limit := func(l string) {
		if l != "" {
			w.extra[hopLimit] = []string{l}
		}
	}
	switch {
	case errors.As(err, &hop) && !w.accepted:
		load := w.load()
		w.accepted, w.wrote = true, true
		w.w.Refuse(hop.Code, load, hop.Limit)
		return string(hop.Code)
	case errors.As(err, &hop):
		limit(hop.Limit)
		tell(http.StatusServiceUnavailable, hopRefused, string(hop.Code))
		return string(hop.Code)
	case errors.As(err, &guest):
		w.detail = printable(guest.Detail)
		limit(guest.Limit)
		tell(http.StatusBadGateway, hopFault, string(guest.Kind))
		return hopFaulted
	case errors.Is(err, context.DeadlineExceeded):
		tell(http.StatusGatewayTimeout, hopFault, string(FaultDeadline))
		return hopFaulted
	case errors.Is(err, context.Canceled), ctx.Err() != nil:
		return hopGivenUp
	}
	p.log.Warn("cannot run function for a peer", "function", m.function, "peer", m.entry, "id", m.id, "err", err)
	tell(http.StatusInternalServerError, hopFault, faultInternal)
	return hopInternal
}

// hopResponseWriter is the response writer that Local gets for a hop. It handles only node-to-node headers; the entry
// node sanitizes the rest.
type hopResponseWriter struct {
	w           hopResponder
	began       time.Time
	load        func() perigee.Load // returns this node's current load
	result      Result
	detail      string
	extra       http.Header
	headerErr   error // set if the status was invalid
	hints       int   // number of Early Hints responses sent
	wrote       bool
	sized       bool
	fuelPending bool // the fuel in the header is not final

	idle     *idleContext // nil if there is no timeout
	accepted bool         // Accept or Refuse has been called
	alone    bool         // no other node can take the request

	lift    func() bool // stops the handshake timeout; nil unless a WebSocket was requested
	changed bool        // the protocol has changed
	tunnel  tunnel
	tunnels *tunnels
}

// Accept implements Accepter.
func (a *hopResponseWriter) Accept() {
	if !a.accepted {
		a.accepted = true
		a.w.Accept(a.load())
	}
}

// Alone implements Lone.
func (a *hopResponseWriter) Alone() bool { return a.alone }

// Report implements Reporter.
func (a *hopResponseWriter) Report(r Result) { a.result = r }

// Header returns the header fields of the response.
func (a *hopResponseWriter) Header() http.Header { return a.w.Header() }

// WriteHeader sends the response header. Informational responses are dropped, except for Early Hints (RFC 8297) and a
// requested upgrade.
func (a *hopResponseWriter) WriteHeader(status int) {
	if status == http.StatusEarlyHints && !a.wrote && a.headerErr == nil && a.hints < maxHints {
		a.hints++
		a.Accept()
		dropInternal(a.w.Header())
		a.w.WriteHeader(status)
		return
	}
	if status == http.StatusSwitchingProtocols && a.lift != nil && !a.wrote && a.headerErr == nil {
		a.changeProtocol()
		status = http.StatusOK // hops signal an upgrade like extended CONNECT does
	}
	if a.wrote || a.headerErr != nil || status >= 100 && status < 200 {
		return
	}
	if status < 200 || status > 599 {
		a.headerErr = errBadStatus
		return
	}
	a.Accept()
	a.wrote = true
	h := a.w.Header()
	lifetime := h[cache.TargetedField]
	dropInternal(h)
	setOrDelete(h, cache.TargetedField, lifetime)
	if a.result.Start != "" {
		h[hopStart] = []string{a.result.Start}
	}
	if a.result.Fuel > 0 || a.result.Partial {
		fuel := strconv.FormatUint(a.result.Fuel, 10)
		if a.fuelPending = a.result.Partial; a.fuelPending {
			fuel += ";" + paramPartial
		}
		h[hopFuel] = []string{fuel}
	}
	h[hopRun] = []string{strconv.FormatInt(time.Since(a.began).Microseconds(), 10)}
	if a.detail != "" {
		h[hopDetail] = []string{a.detail}
	}
	for name, values := range a.extra {
		h[name] = values
	}
	if a.changed {
		h[hopUpgrade] = []string{webSocket}
		delete(h, "Content-Length")
	}
	_, a.sized = h["Content-Length"]
	a.w.WriteHeader(status)
	if a.changed {
		_ = a.flush() // the next Write fails too
		a.tunnels.add(&a.tunnel)
	}
}

// changeProtocol turns the response into a bidirectional tunnel.
func (a *hopResponseWriter) changeProtocol() {
	a.changed = true
	a.lift()
	a.tunnel.send = func(p []byte) (int, error) {
		n, err := a.w.Write(p)
		if err == nil {
			err = a.flush()
		}
		return n, err
	}
}

// Write writes body data. It flushes immediately if the response has no Content-Length.
func (a *hopResponseWriter) Write(p []byte) (int, error) {
	a.WriteHeader(http.StatusOK)
	switch {
	case a.headerErr != nil:
		return 0, a.headerErr
	case a.changed:
		return a.tunnel.Write(p)
	}
	n, err := writeInChunks(p, func(piece []byte) (int, error) {
		defer a.idle.markActive()
		return a.w.Write(piece)
	})
	if err == nil && !a.sized {
		err = a.flush()
	}
	return n, err
}

// Flush sends what was written so far.
func (a *hopResponseWriter) Flush() { _ = a.FlushError() } // the next Write reports any error

// FlushError sends the header and any buffered data.
func (a *hopResponseWriter) FlushError() error {
	a.WriteHeader(http.StatusOK)
	if a.headerErr != nil || a.changed { // tunnels flush on every Write
		return a.headerErr
	}
	return a.flush()
}

func (a *hopResponseWriter) flush() error {
	switch f := a.w.(type) {
	case interface{ FlushError() error }:
		return f.FlushError()
	case http.Flusher:
		f.Flush()
	}
	return nil
}

// progressBody is a request body that resets the idle timeout whenever data arrives.
type progressBody struct {
	io.ReadCloser
	silence *idleContext
}

func (h progressBody) Read(p []byte) (int, error) {
	n, err := h.ReadCloser.Read(p)
	if n > 0 {
		h.silence.markActive()
	}
	return n, err
}

// printable sanitizes and truncates s for use as a header value.
func printable(s string) string {
	s = strings.Map(func(c rune) rune {
		if c < 0x20 || c > 0x7e {
			return ' '
		}
		return c
	}, s)
	return s[:min(len(s), maxHopDetail)]
}
