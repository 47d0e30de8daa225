package edgeproxy

import (
	"net/http"
	"net/netip"
	"strings"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// clientFromForwardedHeaders returns the client address and scheme that a trusted proxy reports. It scans
// X-Forwarded-For from the right and takes the first address that is not a trusted proxy, because anything further
// left can be forged. The Forwarded header (RFC 7239) is ignored: a proxy that sets one of the two headers passes
// the other through from the client unchecked.
func clientFromForwardedHeaders(h http.Header, peer netip.Addr, trusted []netip.Prefix) (client netip.Addr, proto string) {
	client = peer
	lines := h[headerForwardedFor]
	for i := len(lines) - 1; i >= 0; i-- {
		for line, more := lines[i], true; more; {
			var last string
			if at := strings.LastIndexByte(line, ','); at >= 0 {
				line, last = line[:at], line[at+1:]
			} else {
				last, more = line, false
			}
			a, ok := parseForwardedAddr(strings.TrimSpace(last))
			if !ok {
				return client, lastForwardedProto(h)
			}
			client = a
			if !conn.Within(trusted, a) {
				return client, lastForwardedProto(h)
			}
		}
	}
	return client, lastForwardedProto(h)
}

// risksRequestSmuggling reports whether a trusted proxy may disagree with us about where an HTTP/1 request ends.
// The proxy might have used a Content-Length, which net/http hides when the request is chunked. Such connections
// are closed after the response (RFC 9112, section 6.1) to prevent request smuggling.
func (p *Proxy) risksRequestSmuggling(r *http.Request, s *conn.Session) bool {
	return len(r.TransferEncoding) > 0 && conn.Within(p.cfg.Trusted, s.Remote(r).IP)
}

// parseForwardedAddr reads an address as proxies write it, with or without a port.
func parseForwardedAddr(s string) (netip.Addr, bool) {
	if a, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(s, "["), "]")); err == nil {
		return a.Unmap().WithZone(""), true
	}
	ap, err := netip.ParseAddrPort(s)
	return ap.Addr().Unmap().WithZone(""), err == nil
}

// lastForwardedProto returns the scheme that the nearest proxy reports, or "".
func lastForwardedProto(h http.Header) string {
	lines := h[headerForwardedProto]
	if len(lines) == 0 {
		return ""
	}
	last := lines[len(lines)-1]
	switch last = strings.ToLower(strings.TrimSpace(last[strings.LastIndexByte(last, ',')+1:])); last {
	case "http", "https":
		return last
	}
	return ""
}
