package edgeproxy

import (
	"net/http"
	"net/netip"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/placement/clientregion"
)

// clientOf returns the client of a request, and the scheme that it used.
func (p *Proxy) clientOf(r *http.Request, s *conn.Session) (_ *conn.Remote, proto string) {
	proto = "http"
	if r.TLS != nil {
		proto = "https"
	}
	a := s.Remote(r)
	if conn.Within(p.cfg.Trusted, a.IP) {
		ip, reported := clientFromForwardedHeaders(r.Header, a.IP, p.cfg.Trusted)
		if reported != "" {
			proto = reported
		}
		a = (&conn.Remote{IP: ip})
		if ip.IsValid() {
			a.Text = ip.String()
		}
	}
	return a, proto
}

// regionUnknown is the region of clients that cannot be located. It is in no region catalog, so every callers rule
// applies to them.
const regionUnknown = clientregion.Unknown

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
	case country == "" && isLocalAddr(client):
		return "", near
	}
	return country, regionUnknown
}

func isLocalAddr(a netip.Addr) bool { return a.IsPrivate() || a.IsLoopback() || a.IsLinkLocalUnicast() }
