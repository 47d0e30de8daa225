package edgeproxy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/placement"
)

// requestState holds the state of one client request until its response is complete.
type requestState struct {
	proxy      *Proxy
	session    *conn.Session // the client connection; nil if unknown
	began      time.Time
	in         *http.Request // the original request; never modified
	out        *http.Request // the request to forward; nil until it has been routed
	outRoom    http.Request  // storage for out, to avoid an allocation
	facts      facts
	trace      trace
	host       string // see canonicalHost
	excludedBy string // residency rule that forbids this node to see the request, if any
	rejected   func() // optional; called after a 4xx response

	target  *Target // nil if the function is found by its route
	view    *perigee.View
	fn      *perigee.Function  // nil until a function is found
	rollout *placement.Rollout // nil unless a rollout of fn is in progress
	route   *route             // routing state of fn; set by forward
	steer   placement.Steer
	body    *body    // nil if the request has no body
	up      *upgrade // nil unless the client requested a WebSocket
	toTLS   bool     // redirect plain HTTP to HTTPS
	unread  bool     // net/http will not drain the body; see discardUnreadBody

	response       responseWriter
	stall          stallGuard
	receipt        Receipt
	timing         timing
	early          *earlyHintsRelay
	cached         string // cache result; empty if the cache was not consulted
	level          string // receipt level
	where          int
	tries          int
	alone          bool                          // the current candidate is the last
	choices        [maxTries]placement.Candidate // storage for the candidates in forward
	busy           *perigee.HopError             // the last refusal of a node that was overloaded
	receiptPending bool                          // the receipt in the header is not final
	err            error                         // why the request failed, or nil
}

// ServeHTTP handles a client request. It panics with http.ErrAbortHandler to abort a response that cannot be completed,
// as net/http expects.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	growStack(false) // must precede calls with large stack frames
	p.serveClient(w, r, false, nil)
}

// plainHTTPHandler serves the plain HTTP listener.
type plainHTTPHandler struct{ *Proxy }

// ServeHTTP is like Proxy.ServeHTTP, but redirects to HTTPS if so configured.
func (p plainHTTPHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	growStack(false)
	p.serveClient(w, r, p.cfg.RedirectHTTP, nil)
}

func (p *Proxy) serveClient(w http.ResponseWriter, r *http.Request, toTLS bool, target *Target) *requestState {
	r, up := upgradeOf(w, r)
	v := &requestState{proxy: p, session: conn.SessionOf(r.Context()), began: time.Now(), in: r, up: up, level: p.cfg.Receipt, view: p.cfg.View(), toTLS: toTLS, target: target}
	v.session.GiveWay(r, v.began)
	v.facts = facts{id: newID(), entryRegion: p.cfg.Region, version: r.Proto, trigger: perigee.TriggerFrom(r.Context())}
	client, proto := p.clientOf(r, v.session)
	v.facts.client, v.facts.proto = client.Text, proto
	near := p.cfg.Region
	by, passed := v.session.PassedFrom()
	if passed {
		near = by.Region
	}
	v.facts.country, v.facts.region = p.locateClient(client.IP, near, v.view.Desired.Regions)
	if target != nil && target.Caller != "" {
		v.facts.region = target.Caller
	}
	v.receipt = Receipt{Via: by.Region, Entry: p.cfg.Region, Reason: ReasonRefused, ID: v.facts.id}
	v.stall.init(w, r.ProtoMajor, p.cfg.StallTimeout, v.session)
	v.response = responseWriter{w: w, head: r.Method == http.MethodHead, request: v, stall: &v.stall, encoders: p.encoders, requestHeader: r.Header, metrics: p.metrics}
	if r.TLS != nil && r.ProtoMajor < 3 && p.altSvc != "" && !passed && !p.draining.Load() && v.session.First() {
		v.response.altSvc = p.altSvc
	}
	v.response.last = r.ProtoMajor == 1 && (p.draining.Load() || p.risksSmuggling(r, v.session))
	if _, has := r.Header[headerTrace]; has || p.access != nil || p.cfg.Spans != nil { // skip tracing if nothing uses it
		v.trace = traceOf(r.Header)
		v.sample()
	}
	if r.Body != nil && r.Body != http.NoBody && r.ContentLength != 0 {
		v.body = newBody(r, &v.stall, p.cfg.MinBodyRate)
		v.body.budget = v.session.BudgetOf(r)
		if d, ok := w.(interface{ EnableFullDuplex() error }); ok {
			v.unread = r.ProtoMajor == 1
			_ = d.EnableFullDuplex() // HTTP/2 and HTTP/3 are always full duplex
		}
	}
	if up != nil {
		up.budget = v.session.BudgetOf(r)
		v.response.up, v.response.tunnels = up, &p.tunnels
	}
	p.metrics.inFlight.Inc()
	defer v.end()
	v.handle(w, client.IP)
	v.discardUnreadBody(w)
	return v
}

// handle dispatches the request or responds with an error.
func (v *requestState) handle(w http.ResponseWriter, client netip.Addr) {
	p, r := v.proxy, v.in
	v.host = canonicalHost(r.Host)
	v.excludedBy = v.excludingResidency(v.view)
	if !p.front.enter() {
		v.refuse(&problem{
			status: http.StatusServiceUnavailable, after: time.Second, cause: "draining",
			what: "This node is shutting down.", hint: "Try again: other nodes can serve the request.",
		})
		return
	}
	defer p.front.leave()
	if v.isTrigger() {
		v.serveTrigger(w)
		return
	}
	if r.Method == http.MethodOptions && r.URL.Path == "*" {
		v.receipt.Reason = ""
		v.response.Header().Set("Allow", methods)
		v.response.WriteHeader(http.StatusNoContent)
		return
	}
	if v.serveChallenge() {
		return
	}
	if pr := v.validateAndRoute(); pr != nil {
		if pr.malformed() {
			defer v.session.Wasted(conn.MalformedCost)
		}
		v.refuse(pr)
		return
	}
	if v.serveQueueMessage() {
		return
	}
	if !v.redirectToNearer(client) {
		v.serve(w)
	}
}

// methods is the value of the Allow header in the gateway's own responses.
const methods = "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS, TRACE"

// validateAndRoute checks the request and finds its function.
func (v *requestState) validateAndRoute() *problem {
	r := v.in
	if r.TLS != nil && !v.proxy.certs.canCoalesce(canonicalHost(r.TLS.ServerName), v.host) {
		return &problem{
			status: http.StatusMisdirectedRequest, cause: "misdirected",
			what: fmt.Sprintf("The request is for the host %q, but the connection was opened for %q.", shorten(v.host), r.TLS.ServerName),
			hint: "Open a separate connection for each host.",
		}
	}
	if v.excludedBy != "" {
		return v.proxy.residencyProblem(r, v.host, v.excludedBy)
	}
	if r.Method == http.MethodConnect && len(r.Header[headerProtocol]) > 0 || r.ProtoMajor == 3 && r.Proto != "HTTP/3.0" {
		return &problem{
			status: http.StatusNotImplemented, cause: "protocol",
			what: "The protocol requested with CONNECT is not supported.", hint: "Only WebSocket is supported.",
		}
	}
	if r.Method == http.MethodConnect {
		return &problem{
			status: http.StatusMethodNotAllowed, cause: "method", allow: methods,
			what: "The CONNECT method is not supported.", hint: "Use another method.",
		}
	}
	if why := checkHeaderLimits(r); why != "" {
		return &problem{
			status: http.StatusRequestHeaderFieldsTooLarge, cause: "header", what: "The request has " + why + ".",
			hint: "Send fewer or smaller headers. In a browser, delete the cookies for this site.",
		}
	}
	path := r.URL.Path
	if path == "" {
		path = "/"
	}
	if path[0] != '/' {
		return &problem{status: http.StatusBadRequest, cause: "path", what: "The path of the request does not start with a slash."}
	}
	v.fn = v.lookup(path)
	if v.fn == nil {
		if err := checkHost(v.host); err != nil {
			return &problem{status: http.StatusBadRequest, cause: "host", what: "The Host header is invalid: " + err.Error() + "."}
		}
		return &problem{
			status: http.StatusNotFound, cause: "unknown",
			what: fmt.Sprintf("No function answers at %q.", shorten(v.host+path)),
			hint: "Check the address. If you just deployed it, check the [[route]] of its manifest: `perigee ls` shows the routes.",
		}
	}
	if v.toTLS && v.facts.proto == "http" {
		return &problem{
			status: http.StatusPermanentRedirect, cause: "plain", location: v.proxy.httpsURL(r, v.host),
			what: fmt.Sprintf("%q is served over https.", shorten(v.host)),
		}
	}
	v.bind(v.fn)
	return v.limitRate()
}

// bind assigns the request to a function and applies the function's receipt level.
func (v *requestState) bind(fn *perigee.Function) {
	v.setFunction(v.view, fn)
	if level := v.fn.Live.Manifest.Receipt; validLevel(level) {
		v.level = level
	}
}

// setFunction sets the View and the function that serve the request, taking any rollout into account.
func (v *requestState) setFunction(view *perigee.View, fn *perigee.Function) {
	v.view, v.fn, v.rollout = view, fn, v.proxy.rollout(view, fn)
	if serving := v.rollout.Function(fn); serving != fn {
		v.fn, v.rollout = serving, nil
	}
}

// residencyProblem rejects a request for a host whose plaintext this node may not see. The request came over plain
// HTTP, or over a TLS connection opened before the policy changed.
func (p *Proxy) residencyProblem(r *http.Request, host, rule string) *problem {
	pr := &problem{
		status: http.StatusMisdirectedRequest, cause: "residency", rule: rule,
		what: fmt.Sprintf("This node, in %s, may not see requests for %q.", p.cfg.Region, shorten(host)),
		hint: "Use https: encrypted connections are passed through to a permitted node.",
	}
	if r.TLS == nil {
		pr.status, pr.location = http.StatusPermanentRedirect, p.httpsURL(r, host)
	}
	return pr
}

// httpsURL returns the HTTPS URL for a request. It uses the default port unless the client addressed our HTTP port
// explicitly, which shows that ports are not being remapped.
func (p *Proxy) httpsURL(r *http.Request, host string) string {
	https, plain := p.Addrs()
	if said := portOf(r.Host); said != "" && https != nil && plain != nil && said == portOf(plain.String()) {
		host += ":" + portOf(https.String())
	}
	return "https://" + host + r.URL.RequestURI()
}

// challengePath is the path prefix of ACME http-01 challenges.
const challengePath = "/.well-known/acme-challenge/"

// serveChallenge responds to an http-01 challenge if the cluster has a matching order. Otherwise it returns false, and
// a function may handle the request.
func (v *requestState) serveChallenge() bool {
	c, host := v.proxy.certs, canonicalHost(v.in.Host)
	token, ok := strings.CutPrefix(v.in.URL.Path, challengePath)
	if !ok || c == nil || v.in.Method != http.MethodGet || !v.view.Desired.HasHost(host) {
		return false
	}
	for _, ch := range c.challenges(v.in.Context(), host) {
		if ch.Type == acme.TypeHTTP && ch.Token == token {
			v.host, v.receipt.Reason = host, ""
			v.response.Header().Set("Content-Type", "application/octet-stream")
			v.response.Header().Set("Content-Length", strconv.Itoa(len(ch.KeyProof)))
			_, _ = v.response.Write([]byte(ch.KeyProof)) // the CA may have disconnected
			return true
		}
	}
	return false
}

// rollout returns the progress of a function's rollout, or nil if none is in progress.
func (p *Proxy) rollout(v *perigee.View, fn *perigee.Function) *placement.Rollout {
	if p.cfg.Rollout == nil {
		return nil
	}
	return p.cfg.Rollout(v, fn)
}

// serve applies timeouts and steering, runs the function and completes the response.
func (v *requestState) serve(w http.ResponseWriter) {
	r := v.in
	ctx, cancel := r.Context(), context.CancelFunc(func() {})
	limit := time.Duration(v.fn.Live.Manifest.Limits.Timeout)
	switch {
	case v.up != nil:
		var end context.CancelCauseFunc
		v.up.until = v.began.Add(cmp.Or(limit, headWait))
		v.up.limit = v.proxy.cfg.IdleTimeout
		if r.ProtoMajor < 3 { // a QUIC connection cannot outlast IdleTimeout
			v.up.limit = max(v.up.limit, cmp.Or(limit, noLimit))
		}
		ctx, v.up.lift, end = withHandshakeTimeout(ctx, time.Until(v.up.until))
		v.up.tunnel.end, cancel = end, func() { end(nil) }
	case limit > 0:
		v.stall.idle, cancel = withIdleTimeout(ctx, limit-time.Since(v.began), limit)
		ctx = v.stall.idle
	}
	defer cancel()

	asked, query := extractSteering(r.Header, r.URL.RawQuery)
	var pr *problem
	if v.steer, pr = steering(asked, v.fn, v.proxy.cfg.Steer); pr != nil {
		v.refuse(pr)
		return
	}
	if v.outRoom = *r; ctx != r.Context() {
		v.outRoom = *r.WithContext(ctx)
	}
	v.out = &v.outRoom
	v.out.Header = forwardableHeaders(r.Header)
	if v.out.Header[HeaderService] != nil && perigee.DepthFrom(r.Context()) == 0 {
		delete(v.out.Header, HeaderService)
	}
	if v.trace != (trace{}) {
		v.trace.put(v.out.Header)
	}
	if v.out.URL = cleanURL(r.URL, query); v.out.URL != r.URL {
		v.out.RequestURI = v.out.URL.RequestURI()
	}
	if v.up != nil {
		v.up.addUpgradeHeaders(v.out)
	}
	if v.body != nil && strings.EqualFold(r.Header.Get("Expect"), expectContinue) {
		v.out.Header["Expect"] = []string{expectContinue}
		if r.ProtoMajor == 3 { // net/http sends 100 Continue on the first read, but quic-go does not
			e := &continueWriter{ResponseWriter: w, header: http.Header{}}
			v.response.w, v.body.first = e, e.sendContinue
		}
	}
	if v.proxy.cached != nil && v.fn.Live.Manifest.Cache.Enabled {
		v.err = v.throughCache(ctx)
	} else {
		v.err = v.forward(ctx)
	}
	if v.err == nil {
		v.finish()
		return
	}
	if v.response.started() {
		v.abort()
	}
	problem := problemOf(v.err, v.fn)
	v.receipt.Limit = limitOf(v.err, v.busy)
	problem.explain(v.receipt.Limit, v.fn)
	if problem.status == http.StatusInternalServerError {
		v.proxy.log.Warn("cannot run function", "function", v.fn.Name, "id", v.facts.id, "err", v.err)
	}
	v.refuse(&problem)
}

// finish completes the response after the function succeeded, and checks that the response is valid.
func (v *requestState) finish() {
	v.response.WriteHeader(http.StatusOK)
	cleanTrailerKeys(v.response.Header())
	if v.receiptPending && v.response.status != http.StatusSwitchingProtocols && v.response.contentLength < 0 && !v.response.bodiless {
		v.response.Header()[http.TrailerPrefix+ReceiptHeader] = []string{v.receipt.Format(v.level)}
	}
	switch {
	case v.response.headerErr != nil:
		v.err = v.response.headerErr
		problem := problemOf(v.err, v.fn)
		v.refuse(&problem)
	case v.response.truncated():
		v.err = errLost
		v.abort()
	case v.response.endBody() != nil:
		v.err = errClientGone
		v.abort()
	}
}

// abort terminates an incomplete response in a way that the client can detect, by panicking as net/http expects.
// HTTP/1.0 connections are reset, because a clean close could be mistaken for the end of the body.
func (v *requestState) abort() {
	if !v.in.ProtoAtLeast(1, 1) {
		conn.Reset(v.response.w)
	}
	panic(http.ErrAbortHandler)
}

// refuse sends an error response, unless the client has disconnected.
func (v *requestState) refuse(pr *problem) {
	if v.err == nil {
		v.err = causeError(pr.cause)
	}
	v.proxy.metrics.refusals.WithLabelValues(pr.cause).Inc()
	if pr.status == statusGone {
		v.response.status = statusGone
		panic(http.ErrAbortHandler)
	}
	v.response.reset()
	body := pr.write(v.response.Header(), v.in.Header["Accept"], v.facts.id)
	addCORSHeaders(v.response.Header(), v.in.Header.Get("Origin"))
	v.response.WriteHeader(pr.status)
	_, _ = v.response.Write(body) // the client may have disconnected
}

// causeError is the cause of a refusal in the log.
type causeError string

func (e causeError) Error() string { return string(e) }

// report adds execution metadata from Local or a peer to the receipt.
func (v *requestState) report(r Result) {
	if r.Start != "" {
		v.receipt.Start = r.Start
	}
	v.receipt.Fuel, v.receipt.Partial = max(v.receipt.Fuel, r.Fuel), r.Partial
}

// formatReceipt returns the receipt for the response header and notes whether a trailer must update it.
func (v *requestState) formatReceipt() string {
	v.receiptPending = v.level == ReceiptFull && v.receipt.Partial
	return v.receipt.Format(v.level)
}

// discardUnreadBody drains the rest of an HTTP/1 request body, or marks the connection for closing. If net/http drained
// it after the response, it would start a background read at EOF that conflicts with reading the next request. It could
// also parse late body data as that request.
func (v *requestState) discardUnreadBody(w http.ResponseWriter) {
	if !v.unread || v.body.atEnd() {
		return
	}
	v.stall.abandon(lateBody)
	if v.body.state() == bodyUntouched && v.in.Header.Get("Expect") != "" || !v.body.drain() { // the client sends no body without a 100 Continue
		closeAfter(w)
		v.session.Linger()
	}
}

// closeAfter closes an HTTP/1 connection after this response. It adds "Connection: close" if the header has not been
// sent yet.
func closeAfter(w http.ResponseWriter) {
	var one [1]byte
	_, _ = http.MaxBytesReader(w, io.NopCloser(bytes.NewReader(one[:])), 0).Read(one[:]) // exceeding the limit triggers the close
}

// end releases resources and records metrics and logs. It runs even if the handler panics.
func (v *requestState) end() {
	if v.up != nil {
		v.proxy.endTunnel(v.up) // no other goroutine writes after this
	}
	if !v.body.atEnd() {
		v.stall.abandon(lingering)
	}
	v.response.dropEncoder()
	v.stall.armWrite() // covers net/http's final flush
	p, took := v.proxy, time.Since(v.began)
	v.session.Ended(v.in, v.began.Add(took))
	if v.response.status == 0 { // the handler is panicking
		v.response.status = http.StatusInternalServerError
	}
	if v.up != nil && v.response.status == http.StatusSwitchingProtocols {
		took = v.up.took(v.began) // count only the handshake, not the WebSocket's lifetime
	}
	if v.rejected != nil && v.response.status/100 == 4 {
		v.rejected()
	}
	p.metrics.inFlight.Dec()
	if v.in.ProtoMajor > 1 && v.in.Context().Err() != nil {
		v.session.Wasted(1)
	}
	p.metrics.request(v.response.status, v.receipt.Start, v.where, took)
	if v.cached != "" {
		p.metrics.cached.WithLabelValues(v.cached).Inc()
	}
	v.recordSpan(took)
	if p.access != nil {
		p.access.logRequest(v, took)
	}
	ctx := v.in.Context()
	if !p.log.Enabled(ctx, slog.LevelDebug) {
		return
	}
	attrs := []slog.Attr{
		slog.String("id", v.facts.id), slog.String("method", v.in.Method), slog.String("host", v.host),
		slog.String("country", v.facts.country), slog.String("from", string(v.facts.region)),
		slog.Int("status", v.response.status), slog.Int64("bytes", v.response.wire), slog.Duration("dur", took),
		slog.Int("tries", v.tries), slog.String("reason", v.receipt.Reason),
	}
	if v.fn != nil {
		attrs = append(attrs, slog.String("function", v.fn.Name))
	}
	if v.receipt.Node != "" {
		attrs = append(attrs, slog.String("ran", string(v.receipt.Node)), slog.String("start", v.receipt.Start))
	}
	if v.err != nil {
		attrs = append(attrs, slog.String("err", v.err.Error()))
	}
	p.log.LogAttrs(ctx, slog.LevelDebug, "request", attrs...)
}

// newID returns a new request ID. IDs are for logs and debugging, and are not guaranteed to be unpredictable.
func newID() string {
	var raw [idDigits / 2]byte
	binary.BigEndian.PutUint64(raw[:], rand.Uint64())
	raw[0] = 10<<4 + raw[0]%(6<<4) // start with a letter, so that the ID needs no quotes in the receipt
	return hex.EncodeToString(raw[:])
}

// clientOf returns the client of a request, and the scheme that it used.
func (p *Proxy) clientOf(r *http.Request, s *conn.Session) (_ *conn.Remote, proto string) {
	proto = "http"
	if r.TLS != nil {
		proto = "https"
	}
	a := s.Remote(r)
	if conn.Within(p.cfg.Trusted, a.IP) {
		ip, said := forwarded(r.Header, a.IP, p.cfg.Trusted)
		if said != "" {
			proto = said
		}
		if a = (&conn.Remote{IP: ip}); ip.IsValid() {
			a.Text = ip.String()
		}
	}
	return a, proto
}

// regionUnknown is the region of clients that cannot be located. It is in no region catalog, so every callers rule
// applies to them.
const regionUnknown perigee.Region = "unknown"

// locateClient returns a client's country, if known, and its region. Clients with a loopback or private address are
// assigned to near, the region of the node that they connected to.
func (p *Proxy) locateClient(client netip.Addr, near perigee.Region, regions *perigee.Regions) (country string, region perigee.Region) {
	if p.cfg.Client == nil || !client.IsValid() {
		return "", near
	}
	country, region = p.cfg.Client(client, regions)
	switch {
	case region != "":
		return country, region
	case country == "" && (client.IsPrivate() || client.IsLoopback() || client.IsLinkLocalUnicast()):
		return "", near
	}
	return country, regionUnknown
}

// cleanURL returns u in origin form (path and query only), with the given query.
func cleanURL(u *url.URL, query string) *url.URL {
	if u.Scheme == "" && u.Host == "" && u.User == nil && u.Opaque == "" && query == u.RawQuery && u.Path != "" {
		return u
	}
	c := *u
	c.Scheme, c.Host, c.User, c.Opaque, c.RawQuery = "", "", nil, "", query
	if c.Path == "" {
		c.Path = "/"
	}
	return &c
}

// shorten truncates client-supplied text that is echoed in a response.
func shorten(s string) string {
	if len(s) <= 200 {
		return s
	}
	return s[:200] + "…"
}
