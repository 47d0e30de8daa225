package egress

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
)

// viaHeaderValue is this proxy's entry in the Via header (RFC 9110, section 7.6.3).
const viaHeaderValue = "1.1 perigee"

// Next is the handler for a function's upstream, which is an origin or another function.
type Next struct {
	http.Handler
	Environment perigee.Environment // as in Transport

	transport *Transport // nil if the upstream is a function
}

// Close closes idle connections.
func (n *Next) Close() {
	if n.transport != nil {
		n.transport.Close()
	}
}

// Next returns the handler for a manifest's next key, which is an origin or "fn:<name>".
func (e *Egress) Next(function, next string) (*Next, error) {
	rule, err := origin.ParseRule(next)
	switch {
	case err != nil:
		return nil, fmt.Errorf("next of %s: %w", function, err)
	case rule.MatchSubdomains:
		return nil, fmt.Errorf("function %s: the setting next = %q must name one host, without a wildcard", function, next)
	case rule.Scheme == origin.Function:
		n := new(Next)
		n.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if webSocketUpgradeOf(r) != nil { // stripping the upgrade headers would silently change the request
				http.Error(w, fmt.Sprintf("Function %s cannot proxy WebSockets to %q: WebSockets can be proxied only to an origin. Set next to the origin, or give %s its own route.", function, next, rule.Host), http.StatusNotImplemented)
				return
			}
			out := r.WithContext(r.Context())
			out.Header = endToEndHeaders(r.Header)
			fw := &upstreamResponseWriter{ResponseWriter: w}
			defer beginSpan(r.Context(), rule.Origin).End()
			call := roundtrip.From(r.Context()).Begin(destinationOf(rule.Origin))
			e.serveFunction(function, &n.Environment, rule.Host, fw, out)
			call.End(1)
			fw.finishTrailers()
		})
		return n, nil
	}
	t := e.newTransport(function, []origin.Rule{rule})
	return &Next{Handler: e.reverseProxy(t, rule.Origin), transport: t}, nil
}

// reverseProxy returns a streaming proxy to an origin. It upgrades connections to WebSocket only if the request's
// context comes from WithUpgrade.
func (e *Egress) reverseProxy(t *Transport, o origin.Origin) http.Handler {
	p := &httputil.ReverseProxy{
		Transport: upgradeTransport{t},
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host, r.Out.Host = o.Scheme, o.Authority(), ""
			r.Out.URL.RawQuery = r.In.URL.RawQuery // keep the query verbatim, including parts that Go cannot parse
			r.Out.Header.Del("Upgrade")
			r.Out.Header.Del("Connection")
			for _, name := range []string{"X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} { // set by the gateway, but removed by ReverseProxy
				if values := r.In.Header[name]; len(values) > 0 {
					r.Out.Header[name] = values
				}
			}
			r.Out.Header.Add("Via", viaHeaderValue)
			if n, ok := maxForwards(r.In); ok {
				r.Out.Header.Set("Max-Forwards", strconv.FormatUint(n-1, 10))
			}
		},
		ModifyResponse: func(resp *http.Response) error {
			resp.Header.Add("Via", viaHeaderValue)
			for name := range resp.Header {
				if strings.HasPrefix(name, gatewayHeaderPrefix) {
					delete(resp.Header, name) // only the gateway may set these headers
				}
			}
			resp.Trailer = nil // send trailers undeclared with http.TrailerPrefix, which every writer supports
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) { writeOriginError(w, r, o, err) },
		ErrorLog:     slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug), // errors reach the client and the metrics
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Count(strings.Join(r.Header["Via"], ","), viaHeaderValue) >= perigee.MaxDepth {
			http.Error(w, fmt.Sprintf("The request was not forwarded to origin %s: it has already passed through Perigee %d times, which indicates a loop.", o, perigee.MaxDepth), http.StatusLoopDetected)
			return
		}
		if !maxForwardsAllows(r) {
			w.Header().Set("Allow", "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS")
			http.Error(w, fmt.Sprintf("The request was not forwarded to origin %s because Max-Forwards is 0.", o), http.StatusMethodNotAllowed)
			return
		}
		ctx := r.Context()
		if up := webSocketUpgradeOf(r); up != nil {
			w = &upgradeWriter{w, up}
		} else {
			ctx = context.WithValue(ctx, upgradeContextKey{}, (*Upgrade)(nil))
		}
		// ReverseProxy aborts on a truncated body only if the context has a server. Without one, a truncated response
		// would look complete.
		p.ServeHTTP(w, r.WithContext(context.WithValue(ctx, http.ServerContextKey, &http.Server{})))
	})
}

// maxForwards parses the Max-Forwards header, which applies only to TRACE and OPTIONS (RFC 9110, section 7.6.2).
func maxForwards(r *http.Request) (n uint64, ok bool) {
	if r.Method != http.MethodTrace && r.Method != http.MethodOptions {
		return 0, false
	}
	n, err := strconv.ParseUint(r.Header.Get("Max-Forwards"), 10, 32)
	return n, err == nil
}

// maxForwardsAllows reports whether Max-Forwards allows forwarding the request.
func maxForwardsAllows(r *http.Request) bool {
	n, ok := maxForwards(r)
	return !ok || n > 0
}

// writeOriginError writes the error response for a failed origin request. Clients see the text, so it names the rule but
// not the resolved address.
func writeOriginError(w http.ResponseWriter, r *http.Request, o origin.Origin, err error) {
	if errors.Is(context.Cause(r.Context()), context.Canceled) {
		panic(http.ErrAbortHandler) // the client has disconnected
	}
	status, why := http.StatusBadGateway, "no valid response was received"
	var denied *DeniedError
	var limit *LimitError
	switch {
	case errors.As(err, &denied):
		why = fmt.Sprintf("the outbound rule %q of this node forbids the origin's address", denied.Rule)
	case errors.As(err, &limit):
		status, why = http.StatusServiceUnavailable, "too many concurrent outbound requests"
		w.Header().Set("Retry-After", "1")
	case isTimeout(err):
		status, why = http.StatusGatewayTimeout, "the request timed out"
	}
	http.Error(w, fmt.Sprintf("The origin %s did not respond to this request: %s.", o, why), status)
}
