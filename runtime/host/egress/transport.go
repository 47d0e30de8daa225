package egress

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/internal/sys/truncate"
)

// LimitError reports that an outbound concurrency limit or the response size limit was exceeded.
type LimitError struct{ What string }

// Error names the limit.
func (e *LimitError) Error() string { return "outbound limit: " + e.What }

// Limited distinguishes this error from network failures.
func (*LimitError) Limited() bool { return true }

// Transport is the http.RoundTripper and connection pool of one function.
type Transport struct {
	Environment perigee.Environment // decides consent, and the advice for denied requests; set it before the first request

	// GuestFiltersAddress says that the guest's own library keeps the gateway's CF-Connecting-IP from origins. Set it before
	// the first request.
	GuestFiltersAddress bool

	// SendsTrace passes a sampled trace on to origins. Functions always get it. Set it before the first request.
	SendsTrace bool

	egress            *Egress
	function          string
	outboundRules     []origin.Rule
	keepsHost         bool // a request's Host may differ from its URL, as in Go's client
	http              Pool
	cleartextHTTP2    Pool         // for cleartext HTTP/2
	lastDenialLogUnix atomic.Int64 // when a denied request was last logged, in Unix seconds
	lastRequest       atomic.Int64 // when the last HTTP request began, as a time.Duration since Egress.createdAt
}

// Transport returns a transport restricted to the origins in a function's outbound list. It fails if an entry is
// invalid. Call Close to release idle connections.
func (e *Egress) Transport(function string, allowed []string) (*Transport, error) {
	rules, err := parseRules(allowed)
	if err != nil {
		return nil, fmt.Errorf("outbound of %s: %w", function, err)
	}
	t := e.newTransport(function, rules)
	t.keepsHost = true
	return t, nil
}

// maxIdleConnsPerHost limits the connections that stay open after a burst.
const maxIdleConnsPerHost = 256

func (e *Egress) newTransport(function string, rules []origin.Rule) *Transport {
	t := &Transport{egress: e, function: function, outboundRules: rules}
	t.http = NewPool(&http.Transport{
		DialContext:            t.dialHTTP,
		ForceAttemptHTTP2:      true,
		TLSClientConfig:        &tls.Config{MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout:    e.cfg.Limits.TLSTimeout,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    maxIdleConnsPerHost,
		IdleConnTimeout:        idleConnTimeout,
		ResponseHeaderTimeout:  e.cfg.Limits.HeaderTimeout,
		ExpectContinueTimeout:  time.Second,
		MaxResponseHeaderBytes: e.cfg.Limits.MaxHeaderBytes,
	})
	t.cleartextHTTP2 = NewPool(t.http.Clone())
	t.cleartextHTTP2.Protocols = new(http.Protocols)
	t.cleartextHTTP2.Protocols.SetUnencryptedHTTP2(true)
	return t
}

// Close closes idle connections. In-flight requests continue, and their connections close after idleConnTimeout.
func (t *Transport) Close() {
	t.http.CloseIdleConnections()
	t.cleartextHTTP2.CloseIdleConnections()
}

// RoundTrip sends a request without following redirects. The request is canceled with its context, and the caller must
// close the response body. An error is a *DeniedError, a *LimitError or a network error.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	up, _ := r.Context().Value(clientUpgradeKey{}).(*Upgrade)
	if up != nil && up.requested.Swap(true) { // a function that was called inherits the context
		up = nil
	}
	return t.send(r, up)
}

// send implements RoundTrip. It requests a WebSocket upgrade if up is not nil.
func (t *Transport) send(r *http.Request, up *Upgrade) (*http.Response, error) {
	o, err := t.allowedOriginOf(r)
	if err != nil {
		closeBody(r)
		return nil, t.recordFailure(err)
	}
	release, err := t.acquireRequestSlot()
	if err != nil {
		closeBody(r)
		return nil, t.recordFailure(err)
	}
	span := beginSpan(r.Context(), o)
	defer span.End()
	var resp *http.Response
	var key string
	out, done := countRoundTrips(outgoingRequest(r, o), o)
	if up != nil {
		key = up.addHandshake(out.Header)
	}
	if o.Scheme != origin.Function {
		origin.KeepRawPath(out.URL)
		if !t.GuestFiltersAddress && hasGatewayAddress(r.Header) {
			delete(out.Header, connectingIPHeader)
		}
		if t.keepsHost && r.Host != r.URL.Host {
			out.Host = r.Host
		}
		if t.SendsTrace {
			tracing.From(r.Context()).AddTo(out.Header)
		}
	}
	switch {
	case o.Scheme == origin.Function && up != nil:
		resp, err = t.openFunctionSocket(o.Host, out)
	case o.Scheme == origin.Function:
		origin.EscapeRawPath(out.URL)
		resp, err = t.callFunction(o.Host, out)
	case o.Scheme == origin.HTTP2, o.Scheme == "http" && isGRPC(out.Header):
		out.URL.Scheme = "http"
		resp, err = t.roundTripPooled(t.cleartextHTTP2, out)
	default:
		resp, err = t.roundTripPooled(t.http, out)
	}
	if err == nil && resp.StatusCode == http.StatusSwitchingProtocols {
		if up != nil {
			if err = up.acceptHandshake(resp, key, release, t.egress.cfg.Metrics); err == nil {
				release = func() {} // the upgraded connection now owns the slot
			}
		} else {
			resp.Body.Close()
			err = errors.New("the origin switched protocols without an upgrade request")
		}
	}
	done(err)
	if err != nil {
		release()
		return nil, t.recordFailure(err)
	}
	resp.Body = timedBody{resp.Body, span}
	t.egress.cfg.Metrics.requests.WithLabelValues("ok").Inc()
	// A function that passes the response on must not let the origin reroute its request. The gateway has already removed the
	// header from the response of another function, whose goroutine may still read the map.
	if o.Scheme != origin.Function {
		delete(resp.Header, "Perigee-Replay")
		delete(resp.Header, "Perigee-Replay-Cache")
	}
	resp.Request = r
	resp.Body = &limitedResponseBody{
		ReadCloser:     resp.Body,
		remainingBytes: t.egress.cfg.Limits.MaxResponseBytes,
		metrics:        t.egress.cfg.Metrics,
		release:        release,
	}
	return resp, nil
}

// allowedOriginOf returns the request's origin, or an error if the function may not call it.
func (t *Transport) allowedOriginOf(r *http.Request) (origin.Origin, error) {
	if r.URL == nil {
		return origin.Origin{}, errors.New("outbound: the request has no URL")
	}
	if r.Method == http.MethodConnect {
		return origin.Origin{}, t.deniedError("CONNECT", "method", "functions cannot open CONNECT tunnels")
	}
	o, err := origin.FromURL(r.URL)
	if err != nil {
		return o, t.deniedError(truncateForMessage(r.URL.Host), "url", err.Error())
	}
	return o, t.checkAllowed(o)
}

// checkAllowed returns an error unless the function's outbound list allows o.
func (t *Transport) checkAllowed(o origin.Origin) error {
	for _, rule := range t.outboundRules {
		if rule.Allows(o) {
			return nil
		}
	}
	return t.deniedError(o.String(), "not-listed", "to allow the request, "+origin.DenialAdvice(o, t.Environment))
}

func (t *Transport) deniedError(target, rule, hint string) error {
	return &DeniedError{Target: target, Rule: rule, remedy: hint}
}

// recordFailure counts a failed request. It logs denied requests at most once every ten seconds.
func (t *Transport) recordFailure(err error) error {
	t.egress.cfg.Metrics.requests.WithLabelValues(outcomeLabel(err)).Inc()
	var denied *DeniedError
	if !errors.As(err, &denied) {
		return err
	}
	now, last := time.Now().Unix(), t.lastDenialLogUnix.Load()
	if now-last >= 10 && t.lastDenialLogUnix.CompareAndSwap(last, now) {
		t.egress.cfg.Logger.Warn("outbound request denied", "function", t.function, "rule", denied.Rule, "target", denied.Target)
	}
	return denied // omit the net.OpError that the dialer wrapped around it
}

// acquireRequestSlot reserves a slot within the function's share. The returned release function is idempotent.
func (t *Transport) acquireRequestSlot() (release func(), err error) {
	slots := t.egress.requestSlots
	if !slots.take(t) {
		return nil, &LimitError{fmt.Sprintf("the function has %d concurrent outbound requests, which is its share of this node's %d", slots.refuse(t), slots.total)}
	}
	t.egress.cfg.Metrics.inFlight.Inc()
	return sync.OnceFunc(func() {
		slots.release(t)
		t.egress.cfg.Metrics.inFlight.Dec()
	}), nil
}

// outgoingRequest returns a copy of r addressed to the canonical host that was checked, without hop-by-hop or gateway
// headers. Its field Close says whether the caller has asked for a new connection.
func outgoingRequest(r *http.Request, o origin.Origin) *http.Request {
	out := r.WithContext(r.Context()) // a shallow copy
	u := *r.URL
	u.Host, u.Fragment = o.Authority(), ""
	out.URL, out.Host, out.RequestURI = &u, "", ""
	out.Header = endToEndHeaders(r.Header)
	if o.Scheme != origin.Function {
		out.Close = r.Close || httpguts.HeaderValuesContainsToken(r.Header["Connection"], "close")
		return out
	}

	out.Close = false
	for _, name := range steeringHeaders {
		if values := r.Header[name]; values != nil {
			out.Header[name] = values
		}
	}
	return out
}

// steeringHeaders are the gateway headers that a call to another function keeps. The callee's steer key guards them, as
// it does for a client.
var steeringHeaders = []string{gatewayHeaderPrefix + "Prefer-Region", gatewayHeaderPrefix + "Force-Region"}

const connectingIPHeader = "Cf-Connecting-Ip"

// hasGatewayAddress reports whether CF-Connecting-IP was copied from the incoming request with all other headers, as
// proxies do. Sites behind Cloudflare reject requests that have it.
func hasGatewayAddress(h http.Header) bool {
	client, _, _ := strings.Cut(h.Get("X-Forwarded-For"), ",")
	return h[gatewayHeaderPrefix+"Request-Id"] != nil && (client == "" || client == h.Get(connectingIPHeader))
}

// isGRPC reports whether a request is gRPC, which requires HTTP/2 and so uses prior knowledge without TLS. It excludes
// gRPC-Web, which works over HTTP/1.
func isGRPC(h http.Header) bool {
	rest, ok := strings.CutPrefix(h.Get("Content-Type"), "application/grpc")
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

// gatewayHeaderPrefix is the prefix of headers that only the gateway may set.
const gatewayHeaderPrefix = "Perigee-"

// endToEndHeaders returns the headers to forward. The value slices are shared with h.
func endToEndHeaders(h http.Header) http.Header {
	out := make(http.Header, len(h))
	for name, values := range h {
		if !reqctx.IsHopByHopHeader(name) && !strings.HasPrefix(http.CanonicalHeaderKey(name), gatewayHeaderPrefix) {
			out[name] = values
		}
	}
	for _, line := range h["Connection"] {
		for name := range strings.SplitSeq(line, ",") {
			delete(out, http.CanonicalHeaderKey(strings.TrimSpace(name)))
		}
	}
	if httpguts.HeaderValuesContainsToken(h["Te"], "trailers") { // trailers are relayed, so this hop can accept them too
		out["Te"] = []string{"trailers"}
	}
	return out
}

func closeBody(r *http.Request) {
	if r.Body != nil {
		r.Body.Close()
	}
}

func truncateForMessage(s string) string { return truncate.Bytes(s, 80) }

// limitedResponseBody is a metered, size-limited response body that releases the request's slot when it is finished.
type limitedResponseBody struct {
	io.ReadCloser
	remainingBytes int64
	metrics        *Metrics
	release        func()
}

// Read implements io.Reader.
func (b *limitedResponseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.metrics.receivedBytes.Add(float64(n))
	b.remainingBytes -= int64(n)
	if b.remainingBytes < 0 {
		n, err = 0, &LimitError{"the response body is too large"}
	}
	if err != nil {
		b.release()
	}
	return n, err
}

// Close closes the body and releases the request's slot.
func (b *limitedResponseBody) Close() error {
	b.release()
	return b.ReadCloser.Close()
}

func isTimeout(err error) bool {
	var t interface{ Timeout() bool }
	return errors.Is(err, context.DeadlineExceeded) || (errors.As(err, &t) && t.Timeout())
}
