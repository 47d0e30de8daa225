package edgeproxy

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// A claim is an unsigned header in which a platform tells a program who or where its client is. The platform keeps clients
// from sending it, so the program believes it. Tokens that a program can verify, such as Cf-Access-Jwt-Assertion,
// X-Goog-Iap-Jwt-Assertion and X-Amzn-Oidc-Data, are not claims.

// claimPrefixes are the beginnings of the canonical names of claims. Each starts with a letter of claimInitials.
var claimPrefixes = []string{
	// Cloudflare
	"Cf-Access-Authenticated-User-", "Cf-Cert-", "Cf-Client-Cert-", "Cf-Worker", "Cf-Bot-Score", "Cf-Threat-Score", "Cf-Verified-Bot",
	"Cf-Ip", "Cf-Region", "Cf-Metro-Code", "Cf-Postal-Code", "Cf-Timezone",
	// Azure
	"X-Ms-Client-Principal", "X-Arr-Clientcert", "X-Azure-Clientip", "X-Azure-Socketip", "Client-Ip",
	// Google
	"X-Goog-Authenticated-User-", "X-Appengine-", "X-Google-", "X-Apigateway-Api-Userinfo", "X-Endpoint-Api-Userinfo",
	// AWS
	"X-Amzn-Oidc-Identity", "X-Amzn-Mtls-", "X-Amzn-Request-Context", "X-Amzn-Lambda-Context", "Cloudfront-Viewer-",
	// Fly, Fastly, DigitalOcean, Netlify and Replit
	"Fly-Client-Ip", "Fastly-Client-Ip", "Do-Connecting-Ip", "X-Nf-Client-Connection-Ip", "X-Nf-Geo", "X-Replit-User-",
	// Other names that libraries try when they look for the client's address
	"X-Envoy-External-Address", "X-Original-Forwarded-For", "X-Forwarded", "Forwarded-For",
}

// claimInitials spares most headers the search of claimPrefixes.
const claimInitials = "CDFX"

// isClaimHeader reports whether a header is a claim in any spelling. The headers in named count as claims too.
func isClaimHeader(name string, named []string) bool {
	if len(named) == 0 && strings.IndexByte(claimInitials, name[0]) < 0 {
		return false
	}
	if strings.Contains(name, "_") || strings.Contains(name, ".") {
		name = dashedHeaderName(name)
	}
	return slices.Contains(named, name) || slices.ContainsFunc(claimPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// stripClaims deletes the claims of a request. If the sender is trusted, those in TrustedHeaders stay, but only in the
// spelling that a proxy overwrites.
func (p *Proxy) stripClaims(h http.Header, isTrusted bool) {
	named := p.cfg.TrustedHeaders
	for name := range h {
		isVouchedFor := isTrusted && slices.Contains(named, name)
		if name != "" && !isVouchedFor && isClaimHeader(name, named) {
			delete(h, name)
		}
	}
}

// headersForFunction returns the headers that the function gets from the request's sender. Only another function may
// make claims of its own, as when it has checked a login for the function that it calls.
func (v *requestState) headersForFunction() http.Header {
	p, r := v.proxy, v.clientRequest
	h := forwardableHeaders(r.Header)
	if perigee.DepthFrom(r.Context()) > 0 {
		return h
	}

	stripFunctionOnlyHeaders(h)
	isTrusted := len(p.cfg.TrustedHeaders) > 0 && conn.Within(p.cfg.Trusted, v.clientSession.Remote(r).IP)
	p.stripClaims(h, isTrusted)
	return h
}

// stripForwardedClaims does the work of a gateway that passes claims on. Such a gateway does not say whether a trusted
// proxy has sent the request, so the headers in TrustedHeaders stay. Otherwise that proxy's logins would fail during an upgrade.
func (p *Proxy) stripForwardedClaims(h http.Header, m *hopMeta) {
	if m.callDepth == 0 && !feature.Supports(p.cfg.View().Observed.Nodes[m.entryNode], feature.StripsClaims) {
		p.stripClaims(h, true)
	}
}

// canonicalTrustedHeaders validates Config.TrustedHeaders, and returns the canonical names.
func canonicalTrustedHeaders(names []string) (canonical []string, _ error) {
	for _, name := range names {
		name = http.CanonicalHeaderKey(name)
		if name == "" || isStrippedClientHeader(name) || isFunctionOnlyHeader(name) {
			return nil, fmt.Errorf("trusted_proxy_headers: gateways always remove or replace %q: let the proxy send its value under another name", name)
		}
		canonical = append(canonical, name)
	}
	return canonical, nil
}
