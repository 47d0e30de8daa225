package edgeproxy

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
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
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/internal/sys/heap"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/clientregion"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// requestState holds the state of one client request until its response is complete.
type requestState struct {
	proxy                  *Proxy
	clientSession          *conn.Session // the client connection; nil if unknown, and for ServeFunction
	startedAt              time.Time
	clientRequest          *http.Request // the original request, or after a login its copy without the credentials; never modified
	outRequest             *http.Request // the request to forward; nil until it has been routed
	outRequestStorage      http.Request  // storage for outRequest, to avoid an allocation
	meta                   requestMeta
	trace                  traceContext
	host                   string // the request's host in lower case, without a port or trailing dot
	excludingResidencyRule string // residency rule that forbids this node to see the request, if any
	onClientError          func() // optional; called after a 4xx response

	targetFunction  *Target // nil if the function is found by its route
	view            *perigee.View
	fn              *perigee.Function  // nil until a function is found
	rollout         *placement.Rollout // nil unless a rollout of fn is in progress
	split           *placement.Split   // nil unless the request takes part in a traffic split
	choseRevision   bool               // the client named a revision of the split, so the request is neither counted nor reassigned
	functionRouting *routingState      // routing state of fn; set by forward
	measurement     measurement
	probedEjected   bool // the request tested an ejected replica
	regionSteering  placement.Steer
	body            *replayableBody   // nil if the request has no body
	upgrade         *webSocketUpgrade // nil unless the client requested a WebSocket
	redirectToHTTPS bool              // redirect plain HTTP to HTTPS
	mustDrainBody   bool              // net/http will not drain the body; see discardUnreadBody

	routeCost *placement.RouteCost // nil unless one of the routes of fn makes a round trip

	cookieBookmarks *bookmark.Set // nil unless the response sets the cookies of reads_cookie

	mayRelaxSteering bool // see relaxSteering

	response            responseWriter
	stallGuard          stallGuard
	receipt             Receipt
	timing              serverTiming
	publishesParts      bool       // Server-Timing has the parts of the request
	fileFill            *cacheFill // set if this request fetches a public file for the cache
	cacheResult         string     // cache result; empty if the cache was not consulted
	receiptLevel        string
	runLocation         int
	attempts            int
	isLastCandidate     bool                                       // no other node is left to try after the current one
	staysAtPrimary      bool                                       // the route has write transactions, so overload causes no failover
	candidateStorage    [maxAttemptsPerRequest]placement.Candidate // storage for the candidates in forward
	lastOverload        *perigee.HopError                          // the last rejection by an overloaded node
	receiptNeedsTrailer bool                                       // the Perigee-Receipt header has preliminary values, which a trailer must update
	err                 error                                      // why the request failed, or nil
	sentError           *errorResponse                             // the response that the gateway generated, if any
	exception           string                                     // the uncaught exception behind the function's 500 response, if any
}

// ServeHTTP handles a client request. It panics with http.ErrAbortHandler to abort a response that cannot be completed,
// as net/http expects.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	heap.GrowStack() // must precede calls with large stack frames
	if !ingress.AnswerProbe(w, r, p.cfg.View) {
		p.serveClient(w, r, false, nil)
	}
}

// plainHTTPHandler serves the plain HTTP listener.
type plainHTTPHandler struct{ *Proxy }

// ServeHTTP is like Proxy.ServeHTTP, but redirects to HTTPS if so configured.
func (p plainHTTPHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	heap.GrowStack()
	if !ingress.AnswerProbe(w, r, p.cfg.View) {
		p.serveClient(w, r, p.cfg.RedirectHTTP, nil)
	}
}

// serveClient serves one request.
//
// The frames from here to Local.Invoke stay on the stack for the life of a WebSocket, and Go halves a stack only while less than
// a quarter of it is in use. A few bytes too many thus cost 16 KiB for each idle socket. Steps with large temporaries belong in
// functions that are not inlined and that are off the stack during the wait.
func (p *Proxy) serveClient(w http.ResponseWriter, r *http.Request, toTLS bool, target *Target) *requestState {
	v, client := p.newRequestState(w, r, toTLS, target)
	p.metrics.inFlight.Inc()
	defer v.cleanUpAndLog()
	v.handle(w, client)
	v.discardUnreadBody(w)
	return v
}

// newRequestState returns the state of a new request and the address of its client.
//
//go:noinline
func (p *Proxy) newRequestState(w http.ResponseWriter, r *http.Request, toTLS bool, target *Target) (*requestState, netip.Addr) {
	r, up := parseWebSocketUpgrade(w, r)
	v := &requestState{
		proxy:           p,
		startedAt:       time.Now(),
		clientRequest:   r,
		upgrade:         up,
		receiptLevel:    p.cfg.Receipt,
		view:            p.cfg.View(),
		redirectToHTTPS: toTLS,
		targetFunction:  target,
	}

	session := conn.SessionOf(r.Context())
	// A call from a function inherits the context of the client's request. It does not use that connection, and may
	// run concurrently with the request and with other calls.
	if target == nil {
		v.clientSession = session
	}
	v.clientSession.GiveWay(r, v.startedAt) // a very fast HTTP/1 client would starve other connections
	p.checkHTTP2Limits(r, v.clientSession)

	v.meta = requestMeta{
		id:          newRequestID(),
		entryRegion: p.cfg.Region,
		httpVersion: r.Proto,
		triggerKind: perigee.TriggerFrom(r.Context()),
	}
	client, proto := p.clientOf(r, v.clientSession)
	v.meta.clientIP, v.meta.scheme = client.Text, proto

	// The client of a passthrough connection reached the other gateway first, so it is taken to be near that one.
	near := p.cfg.Region
	by, passed := session.PassedFrom()
	if passed {
		near = by.Region
	}
	v.meta.country, v.meta.clientRegion = p.locateClient(client.IP, near, v.view.Desired.Regions)
	v.meta.authorized = target != nil && target.Authorized // a user's key gives access to a private function
	if target != nil {
		// A call is made on behalf of the original client, whose region decides which callers rules apply.
		v.meta.clientRegion = cmp.Or(target.Caller, clientregion.ForCall(r.Context(), v.view.Desired, target.Function), v.meta.clientRegion)
	}

	v.receipt = Receipt{Via: by.Region, Entry: p.cfg.Region, Reason: ReasonRefused, ID: v.meta.id}
	v.stallGuard.init(w, r.ProtoMajor, p.cfg.StallTimeout, v.clientSession)
	v.response = responseWriter{
		w:             w,
		isHEAD:        r.Method == http.MethodHead,
		request:       v,
		stallGuard:    &v.stallGuard,
		encoders:      p.encoders,
		requestHeader: r.Header,
		metrics:       p.metrics,
	}

	couldUseHTTP3 := r.TLS != nil && r.ProtoMajor < 3 && p.altSvc != ""
	offersHTTP3 := couldUseHTTP3 && !passed && !p.draining.Load() // QUIC cannot be passed through
	if offersHTTP3 && v.clientSession.First() {                   // once per connection is enough
		v.response.altSvc = p.altSvc
	}
	v.response.closeConn = r.ProtoMajor == 1 && (p.draining.Load() || p.risksRequestSmuggling(r, v.clientSession))

	if _, has := r.Header[headerTraceParent]; has || p.accessLog != nil || p.cfg.Spans != nil { // skip tracing if nothing uses it
		v.trace = traceContextFromHeader(r.Header)
		v.decideTraceSampling()
	}

	if r.Body != nil && r.Body != http.NoBody && r.ContentLength != 0 {
		v.body = newReplayableBody(r, &v.stallGuard, p.cfg.MinBodyRate)
		v.body.frameBudget = v.clientSession.BudgetOf(r)

		// Without full duplex, net/http discards the unread part of an HTTP/1 body as soon as the response begins.
		if d, ok := w.(interface{ EnableFullDuplex() error }); ok {
			v.mustDrainBody = r.ProtoMajor == 1
			_ = d.EnableFullDuplex() // HTTP/2 and HTTP/3 are always full duplex
		}
	}
	if up != nil {
		up.frameBudget = v.clientSession.BudgetOf(r)
		v.response.upgrade, v.response.tunnels = up, &p.tunnels
	}
	return v, client.IP
}

// handle dispatches the request or responds with an error.
func (v *requestState) handle(w http.ResponseWriter, client netip.Addr) {
	p, r := v.proxy, v.clientRequest
	v.host = canonicalHost(r.Host)
	v.excludingResidencyRule = v.findExcludingResidencyRule(v.view)

	if p.clientRequestGate.enter() {
		defer p.clientRequestGate.leave()
	} else if perigee.DepthFrom(r.Context()) == 0 { // a call belongs to a request that the drain is waiting for
		v.writeError(&errorResponse{
			status:     http.StatusServiceUnavailable,
			retryAfter: time.Second,
			causeLabel: "draining",
			message:    "This node is shutting down.",
			remedy:     "Try again: other nodes can serve the request.",
		})
		return
	}

	if v.isTrigger() { // it names its function, and is refused only with 503, which triggers retry
		v.serveTrigger(w)
		return
	}
	if r.Method == http.MethodOptions && r.URL.Path == "*" {
		v.receipt.Reason = ""
		v.response.Header().Set("Allow", allowHeaderValue)
		v.response.WriteHeader(http.StatusNoContent)
		return
	}
	if v.serveACMEChallenge() {
		return
	}

	if pr := v.validateAndRoute(); pr != nil {
		if pr.isMalformedRequest() {
			defer v.clientSession.Wasted(conn.MalformedCost) // after the response, because it may close the connection
		}
		v.writeError(pr)
		return
	}

	// The gateway answers both itself. A redirect has none of the function's content, so it needs no password.
	if v.serveQueueMessage() || v.serveRedirect() {
		return
	}
	if p.cfg.Gateways != nil && v.targetFunction == nil {
		// The samples show whether clients enter at the right gateway, and whether a leaving node still has to expect
		// some.
		p.cfg.Gateways.NoteArrival(v.host, client, cmp.Or(v.receipt.Via, p.cfg.Region), v.startedAt)
	}

	if !v.advertiseOrRedirectToNearer(client) && v.checkPassword(client) {
		v.runFunction(w)
	}
}

// bindFunction assigns the request to a function and applies the function's receipt level.
func (v *requestState) bindFunction(fn *perigee.Function) {
	v.setFunction(v.view, fn)
	_, v.meta.subdomain = v.view.Desired.CutSubdomain(v.host)
	// A calling function could pass the header on to its own clients.
	v.publishesParts = (v.proxy.cfg.ServerTiming || v.fn.Live.Manifest.ServerTiming) && perigee.DepthFrom(v.clientRequest.Context()) == 0
	if level := v.fn.Live.Manifest.Receipt; isValidReceiptLevel(level) {
		v.receiptLevel = level
	}
}

// setFunction sets the View and the function that serve the request, taking any rollout and traffic split into
// account.
func (v *requestState) setFunction(view *perigee.View, fn *perigee.Function) {
	v.setLiveFunction(view, fn)
	v.applySplit(fn)
}

// setLiveFunction is like setFunction, but ignores any traffic split.
func (v *requestState) setLiveFunction(view *perigee.View, fn *perigee.Function) {
	v.view = view
	v.fn, v.rollout = v.proxy.servingFunction(view, fn)
}

// servingFunction returns fn with its rollout, if any, or else the earlier revision that serves in its place.
func (p *Proxy) servingFunction(view *perigee.View, fn *perigee.Function) (*perigee.Function, *placement.Rollout) {
	rollout := p.rollout(view, fn)
	if serving := rollout.Function(fn); serving != fn {
		return serving, nil
	}
	return fn, rollout
}

// acmeChallengePath is the path prefix of ACME http-01 challenges.
const acmeChallengePath = "/.well-known/acme-challenge/"

// serveACMEChallenge responds to an http-01 challenge if the cluster has a matching order. Otherwise it returns
// false, and a function may handle the request.
func (v *requestState) serveACMEChallenge() bool {
	c, host := v.proxy.certs, canonicalHost(v.clientRequest.Host)
	token, ok := strings.CutPrefix(v.clientRequest.URL.Path, acmeChallengePath)
	isChallenge := ok && v.clientRequest.Method == http.MethodGet
	if !isChallenge || c == nil {
		return false
	}
	if d := v.view.Desired; !d.HasHost(host) && len(d.Domains.Claims(host)) == 0 {
		return false
	}

	for _, ch := range c.pendingChallenges(v.clientRequest.Context(), host) {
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

// runFunction applies timeouts and steering, runs the function and completes the response.
func (v *requestState) runFunction(w http.ResponseWriter) {
	r := v.clientRequest
	ctx, cancel := r.Context(), context.CancelFunc(func() {})
	limit := time.Duration(v.fn.Live.Manifest.Limits.Timeout)
	if v.isTrigger() {
		limit = v.triggerTimeout()

		var end func()
		ctx, end = v.proxy.withHandback(ctx, &v.fn.Live.Manifest)
		defer end()
	}
	if limit > 0 && v.isSignedURL() { // a limit for the function's code must not end a transfer that pauses
		limit = max(limit, v.proxy.cfg.StallTimeout)
	}

	switch {
	case v.upgrade != nil:
		// The limit applies to the handshake, and not to the life of the WebSocket.
		var end context.CancelCauseFunc
		v.upgrade.handshakeDeadline = v.startedAt.Add(cmp.Or(limit, defaultUpgradeTimeout))
		v.upgrade.idleTimeout = v.proxy.cfg.IdleTimeout
		if r.ProtoMajor < 3 { // a QUIC connection cannot outlast IdleTimeout
			v.upgrade.idleTimeout = max(v.upgrade.idleTimeout, cmp.Or(limit, effectivelyNoTimeout))
		}
		ctx, v.upgrade.stopHandshakeTimer, end = withHandshakeTimeout(ctx, time.Until(v.upgrade.handshakeDeadline))
		v.upgrade.tunnel.cancel, cancel = end, func() { end(nil) }
	case limit > 0:
		var excused func() bool
		if v.isPatient() { // the function may stay silent for as long as the client waits
			excused = v.clientIsWaiting
		}

		// This is an idle timeout. Only its first period is shortened by the time that the request has already taken.
		v.stallGuard.idleCtx, cancel = withExcusableTimeout(ctx, limit-time.Since(v.startedAt), limit, excused)
		ctx = v.stallGuard.idleCtx
	}
	defer cancel()

	asked, query := extractSteering(r.Header, r.URL.RawQuery)
	var pr *errorResponse
	if v.regionSteering, pr = resolveSteering(asked, v.fn, v.proxy.cfg.Steer); pr != nil {
		v.writeError(pr)
		return
	}

	// The loop repeats only if a split's candidate was unavailable, and then runs the live revision.
	ctx = v.prepareOutRequest(ctx, w, query)
	for again := true; again; again = v.split != nil && v.fallBackToLive() {
		switch d := v.decide(firstStep); d.step {
		case stepSignedURL: // a blob transfer: it is routed as usual, but runs no code and so does not count in a split
			v.err = v.tryCandidates(ctx)
		case stepPublicFile: // pin_exempt lets this gateway serve its own copy
			v.servePublicFile(d.file)
			v.err = nil
		case stepCache:
			v.err = v.serveWithCache(ctx)
		default:
			v.err = v.forwardAs(ctx, &d)
		}
	}

	if v.err == nil {
		v.finishResponse()
		return
	}
	v.reportFailure()
}

// prepareOutRequest sets outRequest and returns its context.
//
//go:noinline
func (v *requestState) prepareOutRequest(ctx context.Context, w http.ResponseWriter, query string) context.Context {
	r := v.clientRequest
	header := v.headersForFunction()
	ctx = v.takeBookmarkCookies(ctx, header)
	v.outRequestStorage = *r
	if ctx != r.Context() {
		v.outRequestStorage = *r.WithContext(ctx)
	}
	v.outRequest = &v.outRequestStorage
	v.outRequest.Header = header
	if v.trace != (traceContext{}) {
		v.trace.inject(v.outRequest.Header)
	}
	if v.outRequest.URL = originFormURL(r.URL, query); v.outRequest.URL != r.URL {
		v.outRequest.RequestURI = v.outRequest.URL.RequestURI()
	}
	if v.upgrade != nil {
		v.upgrade.addUpgradeHeaders(v.outRequest)
	}
	if v.body != nil && strings.EqualFold(r.Header.Get("Expect"), expectContinue) {
		v.outRequest.Header["Expect"] = []string{expectContinue}
		if r.ProtoMajor == 3 { // net/http sends 100 Continue on the first read, but quic-go does not
			e := &continueWriter{ResponseWriter: w, header: http.Header{}}
			v.response.w, v.body.beforeFirstRead = e, e.sendContinue
		}
	}
	return ctx
}

// reportFailure responds with v.err, or aborts a response that has begun.
//
//go:noinline
func (v *requestState) reportFailure() {
	if v.response.headerWritten() {
		v.abortResponse()
	}
	problem := errorResponseFor(v.err, v.fn)
	v.rewordRefusal(&problem)
	v.receipt.Limit = exceededLimit(v.err, v.lastOverload)
	if v.isTrigger() && v.receipt.Limit == LimitNodeMemory { // see serveTrigger
		problem.status = http.StatusServiceUnavailable
	}
	problem.addLimitRemedy(v.receipt.Limit, v.fn)
	if problem.causeLabel == faultInternal {
		v.proxy.log.Warn("cannot run function", "function", v.fn.Name, "id", v.meta.id, "err", v.err)
	}
	v.writeError(&problem)
}

// newRequestID returns a new request ID. IDs are for logs and debugging, and are not guaranteed to be unpredictable.
func newRequestID() string {
	var raw [requestIDDigits / 2]byte
	binary.BigEndian.PutUint64(raw[:], rand.Uint64())
	raw[0] = 10<<4 + raw[0]%(6<<4) // start with a letter, so that the ID needs no quotes in the receipt
	return hex.EncodeToString(raw[:])
}

// originFormURL returns u in origin form (path and query only), with the given query.
func originFormURL(u *url.URL, query string) *url.URL {
	hasAuthority := u.Host != "" || u.User != nil
	isRelative := u.Scheme == "" && !hasAuthority && u.Opaque == ""
	if isRelative && query == u.RawQuery && u.Path != "" {
		return u
	}

	c := *u
	c.Scheme, c.Host, c.User, c.Opaque, c.RawQuery = "", "", nil, "", query
	if c.Path == "" {
		c.Path = "/"
	}
	return &c
}

// truncateForDisplay truncates client-supplied text that is echoed in a response.
func truncateForDisplay(s string) string {
	if len(s) <= 200 {
		return s
	}
	return s[:200] + "…"
}
