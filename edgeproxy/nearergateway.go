package edgeproxy

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/placement"
)

// The values of Config.NearerGateway.
const (
	nearerGatewayOff      = "off"
	nearerGatewayHint     = "hint"
	nearerGatewayRedirect = "redirect"
)

var nearerGatewayModes = []string{nearerGatewayOff, nearerGatewayHint, nearerGatewayRedirect} // each level includes the previous ones

// ReasonNearer is the reason on responses that send a client to a nearer gateway.
const ReasonNearer = "nearer-gateway"

const (
	nearerGatewayAltSvcMaxAge = 10 * time.Minute // how long clients cache a hint; short because the gateway may go down
	maxRedirectBodyBytes      = 64 << 10         // largest body that a redirect may force a client to resend
)

// findNearerGateway determines the hint and redirect for a client, as far as Config.NearerGateway allows them. The
// hint argument says whether the response can carry Alt-Svc.
func (v *requestState) findNearerGateway(client netip.Addr, hint bool) (n perigee.NearerGateway) {
	p := v.proxy
	switch {
	case p.cfg.NearerGateway == nearerGatewayOff:
		n.Not = `nearer_gateway = "off"`
		return n
	case v.meta.scheme != "https":
		n.Not = "the request does not use https"
		return n
	case v.receipt.Via != "":
		n.Not = "another gateway passed the TLS connection through to this one"
		return n
	}

	if hint {
		// Nearer fails unless some gateway is much nearer. This search has no filter, so its failure also rules out a
		// redirect.
		offer, err := p.cfg.Gateways.Nearer(v.view, v.host, client, nil)
		if err != nil {
			n.Not = err.Error()
			return n
		}
		n.Node, n.Region, n.Here, n.There = offer.ID, offer.Region, perigee.Duration(offer.Here), perigee.Duration(offer.There)
		n.AltSvc = p.nearerAltSvc(offer)
	}

	if p.cfg.NearerGateway == nearerGatewayHint {
		n.Not = `nearer_gateway = "hint"`
		return n
	}
	if n.Not = whyNotRedirectable(v.clientRequest); n.Not != "" {
		return n
	}
	if p.isGatewayHost(v.host) {
		n.Not = "the host is specific to one gateway, so the request is not redirected again"
		return n
	}

	// Unlike a hint, a redirect needs a gateway with its own domain, so the search is repeated.
	offer, err := p.cfg.Gateways.Nearer(v.view, v.host, client, v.canRedirectTo)
	if err != nil {
		n.Not = "no nearer gateway serves the function at its own domain (this needs gateway_domains and a route)"
		return n
	}
	n.Node, n.Region, n.Here, n.There = offer.ID, offer.Region, perigee.Duration(offer.Here), perigee.Duration(offer.There)
	n.Location = p.redirectURL(v.host, v.clientRequest.URL.RequestURI(), offer.Gateway)
	return n
}

// advertiseOrRedirectToNearer advertises a nearer gateway and redirects to it if possible. It returns false if the request
// should be served here.
func (v *requestState) advertiseOrRedirectToNearer(client netip.Addr) bool {
	n := v.findNearerGateway(client, v.response.altSvc != "")
	if n.AltSvc != "" {
		v.response.altSvc = n.AltSvc
	}
	if n.Location == "" {
		return false
	}
	v.receipt.Reason = ReasonNearer
	v.writeError(&errorResponse{
		status:     http.StatusTemporaryRedirect,
		causeLabel: ReasonNearer,
		location:   n.Location,
		message:    "A gateway much nearer to you can serve this request.",
		remedy:     "Repeat the request with the same method and body at: " + n.Location,
	})
	return true
}

// ExplainNearer returns the hint and redirect that a client would get for its first HTTP/1 or HTTP/2 request for u,
// without credentials.
func (p *Proxy) ExplainNearer(fn *perigee.Function, u *url.URL, client netip.Addr) perigee.NearerGateway {
	v := &requestState{
		proxy:         p,
		view:          p.cfg.View(),
		fn:            fn,
		host:          canonicalHost(u.Host),
		clientRequest: &http.Request{Method: http.MethodGet, URL: u},
	}
	v.meta.scheme = u.Scheme
	return v.findNearerGateway(client, true)
}

// nearerAltSvc returns an Alt-Svc value that lists the offered gateway, followed by this node. It returns "" if
// HTTP/3 is disabled, because clients follow hints only for HTTP/3. The host name and certificate stay the same.
func (p *Proxy) nearerAltSvc(o gateways.Offer) string {
	if p.altSvc == "" {
		return ""
	}
	return fmt.Sprintf(`h3="%s"; ma=%d, %s`, o.Addr, int(nearerGatewayAltSvcMaxAge.Seconds()), p.altSvc)
}

// whyNotRedirectable returns why a request cannot safely be redirected to another host, or "". Browsers get only
// the hint, which preserves their cookies, origin and address bar. Other clients drop credentials on cross-host
// redirects. A large body would be uploaded twice (RFC 9110, section 15.4.8), unless the client is waiting for 100
// Continue.
func whyNotRedirectable(r *http.Request) string {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete:
	default:
		return "the request method is " + r.Method
	}
	for _, name := range []string{"Authorization", "Cookie", "Origin", "Sec-Fetch-Mode", "Upgrade"} {
		if len(r.Header[name]) > 0 {
			return "the request has the header " + name
		}
	}
	if (r.ContentLength < 0 || r.ContentLength > maxRedirectBodyBytes) && r.Header.Get("Expect") == "" {
		return "the request body is already being uploaded"
	}
	return ""
}

// isGatewayHost reports whether a host is specific to one gateway. Requests for it are not redirected again.
func (p *Proxy) isGatewayHost(host string) bool {
	_, domain, _ := strings.Cut(host, ".")
	for _, d := range p.cfg.GatewayDomains {
		if domain == d {
			return true
		}
	}
	return false
}

// canRedirectTo reports whether g serves the same function at its gateway-specific host. A customer's domain has none,
// because the function tells its customers apart by host.
func (v *requestState) canRedirectTo(g gateways.Gateway) bool {
	own := v.proxy.gatewayHost(v.host, g.ID)
	if own == "" || v.view.Desired.ServedDomain(v.host) != nil {
		return false
	}
	fn := v.view.Desired.Lookup(own, v.clientRequest.URL.Path)
	if fn == nil || fn.Name != v.fn.Name {
		return false
	}
	_, ok := placement.Terminates(v.view.Desired, own, v.view.Observed.Nodes[g.ID].NodeClaims)
	return ok
}

// gatewayHost returns the gateway-specific form of host, which is its first label followed by the gateway's domain. It
// returns "" if the gateway has no domain.
func (p *Proxy) gatewayHost(host string, id perigee.NodeID) string {
	domain, ok := p.cfg.GatewayDomains[id]
	if !ok {
		return ""
	}
	label, _, _ := strings.Cut(host, ".")
	return label + "." + domain
}

func (p *Proxy) redirectURL(host, uri string, g gateways.Gateway) string {
	own := p.gatewayHost(host, g.ID)
	if port := g.Addr.Port(); port != 443 {
		own = fmt.Sprintf("%s:%d", own, port)
	}
	return "https://" + own + uri
}

func (cfg *Config) applyNearerDefaults() error {
	if cfg.NearerGateway == "" {
		cfg.NearerGateway = nearerGatewayOff
	}
	switch {
	case !slices.Contains(nearerGatewayModes, cfg.NearerGateway):
		return fmt.Errorf("edgeproxy: invalid NearerGateway mode %q: expected one of %q", cfg.NearerGateway, nearerGatewayModes)
	case cfg.NearerGateway != nearerGatewayOff && cfg.Gateways == nil:
		return errors.New("edgeproxy: Config.NearerGateway requires Config.Gateways")
	case cfg.NearerGateway == nearerGatewayRedirect && len(cfg.GatewayDomains) == 0:
		return errors.New("edgeproxy: redirects require GatewayDomains, because a redirect needs a separate domain for each gateway")
	}
	return nil
}
