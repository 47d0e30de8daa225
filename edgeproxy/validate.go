package edgeproxy

import (
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee/placement/clientregion"
)

// allowHeaderValue is the value of the Allow header in the gateway's own responses.
const allowHeaderValue = "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS, TRACE"

// validateAndRoute checks the request and finds its function.
func (v *requestState) validateAndRoute() *errorResponse {
	r := v.clientRequest
	if r.TLS != nil && !v.proxy.certs.canCoalesceConnection(canonicalHost(r.TLS.ServerName), v.host) {
		return &errorResponse{
			status:     http.StatusMisdirectedRequest,
			causeLabel: "misdirected",
			message:    fmt.Sprintf("The request is for the host %q, but the connection was opened for %q.", truncateForDisplay(v.host), r.TLS.ServerName),
			remedy:     "Open a separate connection for each host.",
		}
	}

	// This comes before the general residency error, because a private function has its own.
	if pr := v.checkPrivateTarget(); pr != nil {
		return pr
	}
	if v.excludingResidencyRule != "" {
		return v.residencyError()
	}
	if pr := checkMethodAndHeaders(r); pr != nil {
		return pr
	}

	path := r.URL.Path
	if path == "" {
		path = "/"
	}
	if path[0] != '/' {
		return &errorResponse{
			status:     http.StatusBadRequest,
			causeLabel: "path",
			message:    "The path of the request does not start with a slash.",
		}
	}
	v.fn = v.lookupFunction(path)
	if v.fn == nil {
		return v.noRouteError(path)
	}
	if pr := v.proxy.checkLevel(v.view, v.fn); pr != nil {
		return pr
	}

	// The scheme is the client's, so it is https if a trusted proxy has already terminated TLS.
	if v.redirectToHTTPS && v.meta.scheme == "http" {
		return &errorResponse{
			status:     http.StatusPermanentRedirect,
			causeLabel: "plain",
			location:   v.proxy.httpsURL(r, v.host),
			message:    fmt.Sprintf("%q is served over https.", truncateForDisplay(v.host)),
		}
	}

	// bindFunction applies any rollout and traffic split, so it may change which revision v.fn.Live is.
	v.bindFunction(v.fn)
	if !v.mayCall(&v.fn.Live.Manifest) { // the rollout of a public revision failed, so a private one still serves
		return v.privateError(v.fn.Name)
	}
	if v.meta.clientRegion == clientregion.Ambiguous { // the call may be for any of several clients with different rules
		return ambiguousClientError(v.fn.Name)
	}

	// A request that names a revision must not be served by another, or a test of a candidate could pass on other code.
	if pr := v.checkChosenRevision(); pr != nil {
		return pr
	}
	return v.applyRateLimit()
}

// checkMethodAndHeaders rejects CONNECT and oversized headers. parseWebSocketUpgrade has already turned the CONNECT of a
// WebSocket into a GET.
func checkMethodAndHeaders(r *http.Request) *errorResponse {
	hasHTTP2Protocol := r.Method == http.MethodConnect && len(r.Header[pseudoHeaderProtocol]) > 0
	hasHTTP3Protocol := r.ProtoMajor == 3 && r.Proto != "HTTP/3.0" // quic-go stores :protocol in Proto
	if hasHTTP2Protocol || hasHTTP3Protocol {
		return &errorResponse{
			status:     http.StatusNotImplemented,
			causeLabel: "protocol",
			message:    "The protocol requested with CONNECT is not supported.",
			remedy:     "Only WebSocket is supported.",
		}
	}
	if r.Method == http.MethodConnect {
		return &errorResponse{
			status:         http.StatusMethodNotAllowed,
			causeLabel:     "method",
			allowedMethods: allowHeaderValue,
			message:        "The CONNECT method is not supported.",
			remedy:         "Use another method.",
		}
	}

	if message := checkHeaderLimits(r); message != "" {
		return &errorResponse{
			status:     http.StatusRequestHeaderFieldsTooLarge,
			causeLabel: "header",
			message:    message,
			remedy:     "Send fewer or smaller headers. In a browser, delete the cookies for this site.",
		}
	}
	return nil
}

// noRouteError explains why no function was found for the request.
func (v *requestState) noRouteError(path string) *errorResponse {
	if err := checkHost(v.host); err != nil {
		return &errorResponse{
			status:     http.StatusBadRequest,
			causeLabel: "host",
			message:    "The Host header is invalid: " + err.Error() + ".",
		}
	}
	return &errorResponse{
		status:     http.StatusNotFound,
		causeLabel: "unknown",
		message:    fmt.Sprintf("No function is routed to %q.", truncateForDisplay(v.host+path)),
		remedy:     "Check the address. If you just deployed it, check the [[route]] of its manifest: `perigee ls` shows the routes.",
	}
}

// residencyError rejects a request for a host whose plaintext this node may not see. The request came over plain
// HTTP, through a proxy that decrypted it, or over a TLS connection opened before the policy changed.
func (v *requestState) residencyError() *errorResponse {
	pr := &errorResponse{
		status:          http.StatusMisdirectedRequest,
		causeLabel:      "residency",
		responsibleRule: v.excludingResidencyRule,
		message:         fmt.Sprintf("This node, in %s, may not see requests for %q.", v.proxy.cfg.Region, truncateForDisplay(v.host)),
		remedy:          "Use https: encrypted connections are passed through to a permitted node.",
	}
	if v.clientRequest.TLS != nil {
		return pr
	}

	if v.meta.scheme == "https" { // a redirect would lead to the same proxy again
		pr.remedy = "Point the host's DNS records only at proxies and nodes inside the function's residency."
	} else {
		pr.status, pr.location = http.StatusPermanentRedirect, v.proxy.httpsURL(v.clientRequest, v.host)
	}
	return pr
}

// httpsURL returns the HTTPS URL for a request. It uses the default port unless the client addressed our HTTP port
// explicitly, which shows that ports are not being remapped.
func (p *Proxy) httpsURL(r *http.Request, host string) string {
	https, plain := p.Addrs()
	listensOnBoth := https != nil && plain != nil
	if reported := portOf(r.Host); reported != "" && listensOnBoth && reported == portOf(plain.String()) {
		host += ":" + portOf(https.String())
	}
	return "https://" + host + r.URL.RequestURI()
}
