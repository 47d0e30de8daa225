package edgeproxy

import (
	"fmt"
	"net/http"
	"net/textproto"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/perigee-edge/perigee/internal/reqctx"
)

// internalHeaderPrefix is the prefix of headers that only nodes may set.
const internalHeaderPrefix = "Perigee-"

// Request headers with which a client can prefer or force a region.
const (
	headerPreferRegion = "Perigee-Prefer-Region"
	headerForceRegion  = "Perigee-Force-Region"
)

// HeaderRevision is the request header with which a client chooses between the revisions of a traffic split.
const HeaderRevision = "Perigee-Revision"

// cookieRevision is HeaderRevision for browsers.
const cookieRevision = "perigee-revision"

// headerRobotsTag is the response header that keeps previews out of search engines.
const headerRobotsTag = "X-Robots-Tag"

// Request headers that the gateway adds for the guest.
const (
	headerRegion         = "Perigee-Region"         // region in which the function runs
	headerClientCountry  = "Perigee-Client-Country" // ISO 3166-1 alpha-2; absent where it is not known
	headerClientRegion   = "Perigee-Client-Region"  // the client's region; absent if unknown
	headerSubdomain      = "Perigee-Subdomain"      // the part of the host that a wildcard stands for
	headerForwardedFor   = "X-Forwarded-For"
	headerConnectingIP   = "Cf-Connecting-Ip" // the same address, for programs that were written to run behind Cloudflare
	headerForwardedProto = "X-Forwarded-Proto"
	headerForwardedHost  = "X-Forwarded-Host"
)

// Gateway-added request headers that other packages also use.
const (
	HeaderEntryRegion = "Perigee-Entry-Region" // region of the gateway that received the request
	HeaderRequestID   = "Perigee-Request-Id"
	HeaderTrigger     = "Perigee-Trigger" // kind of trigger that sent the request; see perigee.TriggerFrom
)

// HeaderService describes a call through a service binding. Functions may send it to each other. Gateways strip it
// from client requests, so clients cannot call RPC methods.
const HeaderService = "X-Perigee-Service"

// isStrippedClientHeader reports whether a header must be stripped from client requests. That includes hop-by-hop
// headers, reserved headers, headers that identify the client, and "Proxy", which CGI programs mistake for their
// proxy setting. It also catches spellings such as "X_Y" and "X.Y", which some programs treat as "X-Y".
func isStrippedClientHeader(name string) bool {
	if strings.ContainsAny(name, "_.") {
		name = dashedHeaderName(name)
		return name == "Content-Length" || name == "Host" || isStrippedClientHeader(name)
	}
	switch name[0] {
	case 'P':
		if name == "Proxy" || strings.HasPrefix(name, internalHeaderPrefix) {
			return true
		}
	case 'X':
		if strings.HasPrefix(name, "X-Forwarded-") {
			return true
		}
		switch name {
		case "X-Real-Ip", "X-Client-Ip", "X-Cluster-Client-Ip":
			return true
		}
	case 'F', 'T', 'E':
		switch name {
		case "Forwarded", "True-Client-Ip", "Expect", "Trailer":
			return true
		}
	}
	return reqctx.IsHopByHopHeader(name)
}

// stripFunctionOnlyHeaders deletes the headers that functions may send to each other, but that clients must not send.
func stripFunctionOnlyHeaders(h http.Header) {
	for name := range h {
		if isFunctionOnlyHeader(name) {
			delete(h, name)
		}
	}
}

// isFunctionOnlyHeader reports whether a header is HeaderService, or one in which Cloudflare or Vercel describe the
// client. Programs that were written for those platforms trust them.
func isFunctionOnlyHeader(name string) bool {
	if name[0] != 'C' && name[0] != 'X' {
		return false
	}
	if strings.Contains(name, "_") || strings.Contains(name, ".") {
		name = dashedHeaderName(name)
	}
	switch name {
	case HeaderService, headerConnectingIP, "Cf-Connecting-Ipv6", "Cf-Pseudo-Ipv4", "Cf-Ipcountry", "Cf-Ray", "X-Vercel-Forwarded-For", "X-Vercel-Proxied-For":
		return true
	}
	return strings.HasPrefix(name, "X-Vercel-Ip-")
}

// dashedHeaderName returns the canonical name that "X_Y" and "X.Y" are mistaken for.
func dashedHeaderName(name string) string {
	return http.CanonicalHeaderKey(strings.NewReplacer("_", "-", ".", "-").Replace(name))
}

// Limits on the number of request headers and on their total size, including the path. nginx allows 32 KiB and Envoy 60
// KiB. The mesh has its own limits, and an oversized client request must not look like a mesh failure.
const (
	maxHeaderCount = 128
	maxHeaderBytes = 48 << 10
)

// checkHeaderLimits returns the error message for a request that exceeds a header limit, or "".
func checkHeaderLimits(r *http.Request) string {
	n, size := 0, len(r.Host)+len(r.RequestURI)
	for name, values := range r.Header {
		for _, v := range values {
			n, size = n+1, size+len(name)+len(v)
		}
	}
	switch {
	case n > maxHeaderCount:
		return fmt.Sprintf("The request has more than %d header fields.", maxHeaderCount)
	case size > maxHeaderBytes:
		return fmt.Sprintf("The request has more than %d KiB of path and header fields.", maxHeaderBytes>>10)
	}
	return ""
}

// forwardableHeaders returns the client headers that are passed to the function. The value slices are shared with h.
func forwardableHeaders(h http.Header) http.Header {
	out := make(http.Header, len(h)+7) // leave room for addGuestHeaders
	for name, values := range h {
		if name != "" && !isStrippedClientHeader(name) {
			out[name] = values
		}
	}
	dropConnectionHeaders(out, h["Connection"])
	if acceptsTrailers(h["Te"]) {
		out["Te"] = []string{"trailers"}
	}
	return out
}

// acceptsTrailers reports whether a TE header accepts trailers. TE is hop-by-hop, but the gateway forwards
// trailers and so may repeat it (RFC 9110, section 10.1.4). gRPC servers require it.
func acceptsTrailers(lines []string) bool {
	return httpguts.HeaderValuesContainsToken(lines, "trailers")
}

// dropConnectionHeaders deletes the headers listed in a Connection header.
func dropConnectionHeaders(h http.Header, connection []string) {
	for _, line := range connection {
		for name := range strings.SplitSeq(line, ",") {
			if name = textproto.TrimString(name); name != "" {
				delete(h, textproto.CanonicalMIMEHeaderKey(name))
			}
		}
	}
}

// stripResponseHeaders strips hop-by-hop and reserved headers from the response of a guest or peer.
func stripResponseHeaders(h http.Header) {
	if connection, ok := h["Connection"]; ok {
		dropConnectionHeaders(h, connection)
	}
	for name := range h {
		if reqctx.IsHopByHopHeader(name) || strings.HasPrefix(name, internalHeaderPrefix) {
			delete(h, name)
		}
	}
}

// allowedTrailers returns the names in a Trailer field that may be sent.
func allowedTrailers(lines []string) []string {
	var names []string
	for _, line := range lines {
		for name := range strings.SplitSeq(line, ",") {
			if name = textproto.TrimString(name); trailerAllowed(name) {
				names = append(names, name)
			}
		}
	}
	return names
}

func setOrDelete(h http.Header, name string, values []string) {
	if len(values) == 0 {
		delete(h, name)
		return
	}
	h[name] = values
}

// stripForbiddenResponseTrailers deletes forbidden response trailers that were set with http.TrailerPrefix.
func stripForbiddenResponseTrailers(h http.Header) {
	for name := range h {
		if t, ok := strings.CutPrefix(name, http.TrailerPrefix); ok && !trailerAllowed(t) {
			delete(h, name)
		}
	}
}

// stripForbiddenRequestTrailers deletes request trailers that are forbidden or that a guest could mistake for
// gateway headers.
func stripForbiddenRequestTrailers(h http.Header) {
	for name := range h {
		if !trailerAllowed(name) {
			delete(h, name)
		}
	}
}

// trailerAllowed reports whether a field may appear in a trailer (RFC 9110, section 6.5.1). It excludes fields for
// framing, routing and authentication, and those stripped from client headers.
func trailerAllowed(name string) bool {
	switch name {
	case "", "Content-Length", "Content-Encoding", "Content-Type", "Content-Range", "Host", "Authorization", "Cookie", "Set-Cookie":
		return false
	}
	name = textproto.CanonicalMIMEHeaderKey(name)
	return !isStrippedClientHeader(name) && !isFunctionOnlyHeader(name) && !isClaimHeader(name, nil)
}
