package edgeproxy

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/cache"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/placement"
)

// hopResponder is the response writer for a request that another node forwarded (a hop). It adds the methods of
// the node-to-node protocol.
type hopResponder interface {
	http.ResponseWriter
	Accept(perigee.Load)                                             // signals that the guest is about to start; call before Write
	Refuse(code perigee.RefuseCode, load perigee.Load, limit string) // rejects the hop and names the exhausted limit; must be the last call
	SetLoad(perigee.Load)                                            // sets the load reported at the end of the response
}

// minRemainingTimeToStart is the minimum remaining time for which starting a guest is worthwhile.
const minRemainingTimeToStart = 2 * time.Millisecond

// timeoutLead returns how long before the gateway a worker times out. If both expired together, the gateway's cancellation could
// come first. That looks like a client that has left, so the timeout would be missing from the function's logs.
func timeoutLead(timeout time.Duration) time.Duration {
	return min(timeout/20, 50*time.Millisecond)
}

// HopHandler serves requests that other nodes send here. Its response writers must have the methods
// Accept, Refuse and SetLoad of package peerlink's Responder.
func (p *Proxy) HopHandler() http.Handler { return http.HandlerFunc(p.serveHop) }

func (p *Proxy) serveHop(w http.ResponseWriter, r *http.Request) {
	hw, ok := w.(hopResponder)
	if !ok {
		http.Error(w, "forwarded requests are accepted only over the mesh", http.StatusInternalServerError)
		return
	}
	if len(r.Header[headerHopPassthrough]) > 0 {
		p.servePassthrough(hw, r)
		return
	}
	m, err := parseHopMeta(r.Header)
	if err != nil {
		p.log.Warn("rejected a forwarded request with malformed headers", "err", err)
		p.refuseHop(hw, perigee.RefusedNotAllowed, perigee.Load{})
		return
	}
	load := p.cfg.Local.Load(m.revision)
	if m.isLastCandidateNode && load.Slots > 0 {
		p.awaitDeployRecords(r.Context(), m.function, m.revision)
	}
	fn, code := p.validateHop(r, &m, load)
	if code != "" {
		p.refuseHop(hw, code, load)
		return
	}
	if !p.peerRequestGate.enter() {
		p.refuseHop(hw, perigee.RefusedDraining, load)
		return
	}
	defer p.peerRequestGate.leave()
	span := p.startHopSpan(r.Header, m.function)
	outcome := p.runHop(hw, r, &m, fn)
	p.endHopSpan(span, &m, outcome)
	p.metrics.requestsServedForPeers.WithLabelValues(outcome).Inc()

	// Unless a trailer explains an incomplete response, only a reset keeps the gateway from taking it for complete.
	if outcome == outcomeCanceled || (outcome == outcomeAborted && !hasFaultTrailer(hw.Header())) {
		panic(http.ErrAbortHandler)
	}
	hw.SetLoad(p.cfg.Local.Load(m.revision))
}

func (p *Proxy) refuseHop(w hopResponder, code perigee.RefuseCode, load perigee.Load) {
	p.metrics.requestsServedForPeers.WithLabelValues(string(code)).Inc()
	w.Refuse(code, load, "")
}

// validateHop checks a forwarded request against this node's view of the cluster. It returns the function or a
// refusal code.
func (p *Proxy) validateHop(r *http.Request, m *hopMeta, load perigee.Load) (*perigee.Function, perigee.RefuseCode) {
	v := p.cfg.View()
	if p.cfg.Peer != nil {
		if from, ok := p.cfg.Peer(r); !ok || from.ID != m.entryNode || from.Region != m.entryRegion {
			p.log.Warn("rejected a forwarded request whose entry node does not match its sender", "peer", from.ID, "entry", m.entryNode, "region", m.entryRegion)
			return nil, perigee.RefusedNotAllowed
		}
	}
	self, fn := v.Observed.Nodes[p.cfg.Self], v.Desired.Functions[m.function]
	switch {
	case m.entryNode == p.cfg.Self, len(m.visitedNodes) != 1, slices.Contains(m.visitedNodes, p.cfg.Self):
		p.log.Warn("rejected a request that looped or was forwarded more than once", "entry", m.entryNode, "function", m.function)
		return nil, perigee.RefusedNotAllowed
	case p.draining.Load() || (self != nil && self.Draining):
		return nil, perigee.RefusedDraining
	case self == nil, fn == nil, feature.TooNew(fn): // reject, because the placement rules are unknown
		return nil, perigee.RefusedNotHere
	}

	// The entry node's View may be older, so the hard rules, the privacy of the function and its password (mayInvoke)
	// are all checked again.
	if _, ok := placement.AllowedFrom(fn.Policy(), m.clientRegion, self.NodeClaims, v.Desired.Regions); !ok {
		return nil, perigee.RefusedNotAllowed
	}
	if !m.mayCallFunction(fn) {
		return nil, perigee.RefusedNotAllowed
	}

	// A revision that is loaded may serve. A cold start is only for the one that the rollout or a split assigns to this
	// node.
	mine := p.rollout(v, fn).On(fn, self) // nil if this node currently runs no revision
	if s := p.splitOf(v, fn); s.Running() && s.Candidate == m.revision {
		fn, mine = s.CandidateFunction(), s.CandidateFunction()
	}
	loaded := load.Slots > 0 || self.Revisions[m.revision] == perigee.Warm
	switch {
	case !p.mayInvoke(v, &m.requestMeta, m.callingFunction, fn, m.revision, r):
		return nil, perigee.RefusedNotAllowed
	case !slices.Contains(fn.History, m.revision) && fn.Live.ID != m.revision:
		return nil, perigee.RefusedNotHere
	case !loaded && !m.allowColdStart, !loaded && (mine == nil || mine.Live.ID != m.revision):
		return nil, perigee.RefusedNotHere
	case m.timeout > 0 && m.timeout < minRemainingTimeToStart:
		return nil, perigee.RefusedDeadline
	}
	return fn, ""
}

// Metric labels for the outcome of a forwarded request that this node accepted. Refusal codes are also used as
// labels.
const (
	outcomeServed        = "ok"
	outcomeGuestFailed   = "fault"
	outcomeCanceled      = "given-up"
	outcomeInternalError = "internal"
	outcomeAborted       = "cut-off"
)

// runHop runs a function for a peer and returns the outcome.
func (p *Proxy) runHop(hw hopResponder, r *http.Request, m *hopMeta, fn *perigee.Function) (outcome string) {
	ctx := r.Context()
	w := &hopResponseWriter{
		w:                   hw,
		startedAt:           time.Now(),
		currentLoad:         func() perigee.Load { return p.cfg.Local.Load(m.revision) },
		isLastCandidateNode: m.isLastCandidateNode,
		tunnels:             &p.tunnels,
	}
	w.mayCompress = !p.cfg.DisableCompression

	if m.triggerKind != "" {
		var end func()
		ctx, end = p.withHandback(ctx, &fn.Live.Manifest)
		defer end()
	}

	// For a WebSocket, the timeout covers only the handshake. For other requests, activity extends it.
	switch {
	case m.upgradeProtocol != "":
		ctx, w.stopHandshakeTimer, w.tunnel.cancel = withHandshakeTimeout(ctx, cmp.Or(m.timeout-timeoutLead(m.timeout), defaultUpgradeTimeout))
		defer w.tunnel.cancel(nil)
		defer p.tunnels.remove(&w.tunnel)
	case m.timeout > 0:
		// The request starts with the time that the gateway had left. Activity renews the function's full timeout.
		var cancel func()
		w.idleCtx, cancel = withIdleTimeout(ctx, m.timeout, max(m.timeout, time.Duration(fn.Live.Manifest.Limits.Timeout)))
		defer cancel()
		w.idleCtx.expireEarly(timeoutLead(m.timeout))
		ctx = w.idleCtx
		if r.Body != nil && r.Body != http.NoBody {
			r.Body = activityTrackingBody{r.Body, w.idleCtx}
		}
	}

	if m.callDepth > 0 {
		ctx = perigee.WithCall(ctx, m.callDepth, m.callingFunction)
	}

	// Bookmarks name the writes that the function's reads must see. The caller of an RPC session may also write before
	// each of its later messages.
	if m.bookmarks != "" {
		w.bookmarks = &bookmark.Set{}
		w.bookmarks.AddText(bookmark.Received, m.bookmarks)
		ctx = bookmark.With(ctx, w.bookmarks)
		watchCallerWrites(r, w.bookmarks)
	}
	if m.jurisdiction != "" {
		defer p.observeForGateway(w, r, m, fn)
	}
	w.timeline = timeline.New(w.startedAt)
	defer w.timeline.Stop()
	ctx = timeline.With(ctx, w.timeline)
	ctx = tracing.With(ctx, tracing.FromHeader(r.Header))

	// The guest's calls need the client's region for placement.callers. Storage needs the gateway's vote to confirm the
	// primary.
	ctx = reqctx.WithGatewayVote(m.contextForGuest(ctx, fn, m.revision), m.vote)

	r = r.WithContext(ctx)
	p.stripForwardedClaims(r.Header, m)
	_, m.subdomain = p.cfg.View().Desired.CutSubdomain(canonicalHost(r.Host))
	m.restoreClientRequest(r, p.cfg.Region)
	defer func() {
		if panicked := recover(); panicked != nil {
			outcome = p.writeHopFailure(ctx, w, m, causeOfAbort(ctx, panicked))
		}
	}()
	result, err := p.cfg.Local.Invoke(ctx, fn, m.revision, w, r)
	w.Report(result)
	if err == nil {
		// As in net/http, a handler that has written nothing responds with 200. An earlier status stays.
		w.WriteHeader(http.StatusOK)
		w.setTrailers(result.Fuel)
		if err = w.headerErr; err == nil {
			return outcomeServed
		}
	}
	return p.writeHopFailure(ctx, w, m, err)
}

// restoreClientRequest turns a hop's request into the client's request, as a function in region should see it.
func (m *hopMeta) restoreClientRequest(r *http.Request, region perigee.Region) {
	dropInternalHeaders(r.Header)
	if m.upgradeProtocol != "" {
		r.Header["Upgrade"] = []string{m.upgradeProtocol}
	}
	m.addGuestHeaders(r.Header, region, r.Host)

	r.RemoteAddr = ""
	if m.clientIP != "" {
		r.RemoteAddr = net.JoinHostPort(m.clientIP, "0")
	}
	r.RequestURI = r.URL.RequestURI()
	if major, minor, ok := http.ParseHTTPVersion(m.httpVersion); ok {
		r.Proto, r.ProtoMajor, r.ProtoMinor = m.httpVersion, major, minor
	}
}

// writeHopFailure tells the entry node why there is no complete response.
func (p *Proxy) writeHopFailure(ctx context.Context, w *hopResponseWriter, m *hopMeta, err error) string {
	var (
		hop   *perigee.HopError
		guest *GuestError
	)

	if errors.Is(context.Cause(ctx), errHandedBack) {
		err = &perigee.HopError{Node: p.cfg.Self, Code: perigee.RefusedDraining}
	}

	w.failure = err

	// One invalid trailer of the function would make the link drop all, and the response would look complete.
	clear(w.Header())
	if w.wroteHeader {
		w.setFaultTrailer(err)
		return outcomeAborted
	}

	// After an invalid status from the function, WriteHeader would otherwise ignore the failure response too.
	w.headerErr = nil
	respondWith := func(status int, name, value string) {
		w.extraHeaders[name] = []string{value}
		w.WriteHeader(status)
		w.status = 0
	}
	w.extraHeaders = http.Header{}
	reportLimit := func(l string) {
		if l != "" {
			w.extraHeaders[headerHopLimit] = []string{l}
		}
	}

	switch {
	case errors.As(err, &hop) && !w.acceptanceSent:
		load := w.currentLoad()
		w.acceptanceSent, w.wroteHeader = true, true
		w.w.Refuse(hop.Code, load, hop.Limit)
		return string(hop.Code)
	case errors.As(err, &hop):
		// The request was already accepted, so the refusal has to travel as a response.
		reportLimit(hop.Limit)
		respondWith(http.StatusServiceUnavailable, headerHopRefused, string(hop.Code))
		return string(hop.Code)
	case errors.As(err, &guest):
		if guest.Detail != "" {
			w.extraHeaders[headerHopDetail] = []string{sanitizeHeaderValue(guest.Detail)}
		}
		reportLimit(guest.Limit)
		respondWith(http.StatusBadGateway, headerHopFault, string(guest.Kind))
		return outcomeGuestFailed
	case errors.Is(err, context.DeadlineExceeded):
		respondWith(http.StatusGatewayTimeout, headerHopFault, string(FaultDeadline))
		return outcomeGuestFailed
	case errors.Is(err, context.Canceled), ctx.Err() != nil:
		return outcomeCanceled
	}

	p.log.Warn("cannot run function for a request forwarded by another node", "function", m.function, "peer", m.entryNode, "id", m.id, "err", err)
	respondWith(http.StatusInternalServerError, headerHopFault, faultInternal)
	return outcomeInternalError
}

// hopResponseWriter is the response writer that Local.Invoke gets for a request forwarded by another node. It
// handles only node-to-node headers; the entry node sanitizes the rest.
type hopResponseWriter struct {
	w                hopResponder
	startedAt        time.Time
	currentLoad      func() perigee.Load // returns this node's current load
	result           Result
	extraHeaders     http.Header
	headerErr        error // set if the status was invalid
	earlyHintsSent   int   // number of Early Hints responses sent
	wroteHeader      bool
	hasContentLength bool
	mayCompress      bool // compression is enabled on this node
	fuelNeedsTrailer bool // the fuel in the header is not final

	timeline  *timeline.Timeline
	runTime   time.Duration // until the header was written
	wroteBody bool          // a trailer would keep the link from adding the length of an empty body

	// These fields are for observeForGateway.
	status        int // 0 unless the function has responded
	bodyBytes     int64
	asksForReplay bool
	failure       error

	bookmarks *bookmark.Set // nil unless the entry node has asked for the request's writes

	idleCtx             *idleContext // nil if there is no timeout
	acceptanceSent      bool         // Accept or Refuse has been called
	isLastCandidateNode bool         // no other node can take the request

	stopHandshakeTimer func() bool // stops the handshake timeout; nil unless a WebSocket was requested
	upgraded           bool        // the connection was upgraded to a WebSocket
	tunnel             webSocketTunnel
	tunnels            *tunnelRegistry
}

// Accept implements Accepter.
func (a *hopResponseWriter) Accept() {
	if !a.acceptanceSent {
		a.acceptanceSent = true
		a.w.Accept(a.currentLoad())
	}
}

// Alone reports whether no other node can take the request.
func (a *hopResponseWriter) Alone() bool { return a.isLastCandidateNode }

// Report implements Reporter.
func (a *hopResponseWriter) Report(r Result) { a.result = r }

// Header returns the header fields of the response.
func (a *hopResponseWriter) Header() http.Header { return a.w.Header() }

// WriteHeader sends the response header. Informational responses are dropped, except for Early Hints (RFC 8297) and a
// requested upgrade.
func (a *hopResponseWriter) WriteHeader(status int) {
	awaitsHeader := !a.wroteHeader && a.headerErr == nil
	if status == http.StatusEarlyHints && awaitsHeader && a.earlyHintsSent < maxEarlyHints {
		a.earlyHintsSent++
		a.Accept()
		dropInternalHeaders(a.w.Header())
		a.w.WriteHeader(status)
		return
	}
	if status == http.StatusSwitchingProtocols && a.stopHandshakeTimer != nil && awaitsHeader {
		a.switchProtocols()
		status = http.StatusOK // hops signal an upgrade like extended CONNECT does
	}
	informational := status >= 100 && status < 200
	if a.wroteHeader || a.headerErr != nil || informational {
		return
	}
	if status < 200 || status > 599 {
		a.headerErr = errBadStatus
		return
	}

	a.Accept()
	a.wroteHeader = true
	a.idleCtx.expireOnTime() // the gateway would blame this node for a response that breaks off early

	// The function may set only those internal headers that are its instructions to the gateway.
	h := a.w.Header()
	lifetime, replay, replayRule := h[cache.TargetedField], h[headerReplay], h[headerReplayCache]
	dropInternalHeaders(h)
	a.status, a.asksForReplay = status, len(replay) > 0
	setOrDelete(h, headerReplay, replay)
	setOrDelete(h, headerReplayCache, replayRule)
	setOrDelete(h, cache.TargetedField, lifetime)
	a.addResultHeaders(h)

	if a.upgraded {
		h[headerHopUpgrade] = []string{protocolWebSocket}
		delete(h, "Content-Length")
	}
	_, a.hasContentLength = h["Content-Length"]
	if a.mayCompress && !a.upgraded {
		compressBetweenNodes(a.w, h)
	}

	a.w.WriteHeader(status)
	if a.upgraded {
		_ = a.flush()            // if the flush fails, the next Write reports the error
		a.tunnels.add(&a.tunnel) // so that Drain can close the WebSocket gracefully
	}
}

// addResultHeaders tells the gateway how the function has run so far.
func (a *hopResponseWriter) addResultHeaders(h http.Header) {
	if a.result.Start != "" {
		h[headerHopStartKind] = []string{a.result.Start}
	}
	if a.result.Fuel > 0 || a.result.Partial {
		fuel := strconv.FormatUint(a.result.Fuel, 10)
		if a.fuelNeedsTrailer = a.result.Partial; a.fuelNeedsTrailer {
			fuel += ";" + partialFuelParam
		}
		h[headerHopFuel] = []string{fuel}
	}
	h[headerHopParts], a.runTime = a.encodeParts(), time.Since(a.startedAt)
	h[headerHopRunTime] = []string{strconv.FormatInt(a.runTime.Microseconds(), 10)}

	if a.bookmarks != nil {
		h[headerHopBookmarks] = []string{a.bookmarks.Format(bookmark.Written)}
	}
	if a.result.PublicFile {
		h[headerHopPublicFile] = []string{"1"}
	}

	if a.result.Exception != "" {
		h[headerHopException] = []string{url.PathEscape(a.result.Exception)}
	}
	maps.Copy(h, a.extraHeaders)
}

// setTrailers filters the function's trailers, and adds the final values of what addResultHeaders has reported.
func (a *hopResponseWriter) setTrailers(fuel uint64) {
	stripForbiddenResponseTrailers(a.Header())
	if a.fuelNeedsTrailer && !a.hasContentLength {
		a.Header()[http.TrailerPrefix+headerHopFuel] = []string{strconv.FormatUint(fuel, 10)}
	}
	if a.bookmarks != nil && !a.hasContentLength {
		a.Header()[http.TrailerPrefix+headerHopBookmarks] = []string{a.bookmarks.Format(bookmark.Written)}
	}
	if a.wroteBody && time.Since(a.startedAt)-a.runTime > slowBody {
		a.Header()[http.TrailerPrefix+headerHopParts] = a.encodeParts()
	}
}

func (a *hopResponseWriter) encodeParts() []string {
	return []string{timeline.Encode(a.timeline.AppendParts(make([]timeline.Part, 0, 8)))}
}

// switchProtocols turns the response into a bidirectional tunnel.
func (a *hopResponseWriter) switchProtocols() {
	a.upgraded = true
	a.stopHandshakeTimer()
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
	case a.upgraded:
		return a.tunnel.Write(p)
	}
	a.wroteBody = true
	n, err := writeInChunks(p, func(piece []byte) (int, error) {
		defer a.idleCtx.markActive()
		return a.w.Write(piece)
	})
	a.bodyBytes += int64(n)
	if err == nil && !a.hasContentLength {
		err = a.flush()
	}
	return n, err
}

// Flush sends what was written so far.
func (a *hopResponseWriter) Flush() { _ = a.FlushError() } // the next Write reports any error

// FlushError sends the header and any buffered data.
func (a *hopResponseWriter) FlushError() error {
	a.WriteHeader(http.StatusOK)
	if a.headerErr != nil || a.upgraded { // tunnels flush on every Write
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

// activityTrackingBody is a request body that resets the idle timeout whenever data arrives.
type activityTrackingBody struct {
	io.ReadCloser
	idleCtx *idleContext
}

func (h activityTrackingBody) Read(p []byte) (int, error) {
	n, err := h.ReadCloser.Read(p)
	if n > 0 {
		h.idleCtx.markActive()
	}
	return n, err
}

// sanitizeHeaderValue sanitizes and truncates s for use as a header value.
func sanitizeHeaderValue(s string) string {
	s = strings.Map(func(c rune) rune {
		if c < 0x20 || c > 0x7e {
			return ' '
		}
		return c
	}, s)
	return s[:min(len(s), maxFaultDetailBytes)]
}
