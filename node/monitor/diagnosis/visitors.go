package diagnosis

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// probeProblems reports the name servers and gateways that fail when other nodes use them as visitors do.
func probeProblems(v *perigee.View) (out []admin.Problem) {
	// Once the main service at an address has failed, its other services add nothing.
	type server struct {
		addr netip.Addr
		dns  bool
	}
	reported := map[server]bool{}
	for addr := range ingress.Failing(v) {
		reported[server{addr: addr.Addr()}] = true
	}

	for _, f := range ingress.Failures(v) {
		at := server{f.Addrs[0].Addr(), f.Service.IsDNS()}
		if reported[at] {
			continue
		}
		reported[at] = f.Service == ingress.HTTPS || f.Service == ingress.DNSOverUDP
		out = append(out, probeProblem(f))
	}
	return out
}

func probeProblem(f ingress.Failure) admin.Problem {
	p := admin.Problem{Kind: admin.ProblemGatewayUnreachable, Severity: admin.SeverityInfo, Subject: nodeSubject(f.Node)}
	where := fmt.Sprintf("%s (from %s)", f.Addrs[0], strings.Join(f.Reports, ", "))

	switch f.Service {
	case ingress.DNSOverUDP:
		p.Kind, p.Severity = admin.ProblemDNS, admin.SeverityWarning
		p.Message = fmt.Sprintf("name server %s does not answer at %s: open that port for UDP and TCP, or correct dns in its node.toml", f.Node.ID, where)
	case ingress.DNSOverTCP:
		p.Kind = admin.ProblemDNS
		p.Message = fmt.Sprintf("name server %s does not answer over TCP at %s, which resolvers need for large or rate-limited answers: open the TCP port", f.Node.ID, where)
	case ingress.HTTPS:
		p.Severity = admin.SeverityWarning
		p.Message = fmt.Sprintf("requests do not reach gateway %s at %s: open the TCP port or forward it to the node, "+
			`correct https or public_addresses in its node.toml, or set https = "" if it should not serve visitors`, f.Node.ID, where)
	case ingress.HTTP3:
		p.Message = fmt.Sprintf("gateway %s does not answer HTTP/3 at %s, so browsers fall back to TCP: open the UDP port, or set http3 = false in its node.toml", f.Node.ID, where)
	case ingress.PlainHTTP:
		remedy := "open TCP port 80"
		if !f.Node.Gateway.Port80 {
			remedy = `set http = ":80" and redirect_http = true in its node.toml`
		}
		p.Message = fmt.Sprintf("gateway %s does not answer plain HTTP at %s, so http:// links fail there: %s", f.Node.ID, where, remedy)
	}

	switch {
	case f.MaybeUnused:
		p.Severity = admin.SeverityInfo
		p.Message += "; ignore this if no visitors are sent to that address"
	case f.Doubtful:
		p.Severity = admin.SeverityInfo
		p.Message += "; ignore this if a proxy, router or firewall refuses only the nodes' own requests"
	}
	return p
}

// gatewayAddressProblems reports the nodes for which the cluster knows no address that visitors can use.
func gatewayAddressProblems(v *perigee.View) (out []admin.Problem) {
	publicZone, onInternet := false, false
	for _, p := range v.Observed.Nodes {
		for zone := range p.Zones {
			publicZone = publicZone || certs.IsPublicHost(zone)
			onInternet = onInternet || ingress.IsPublic(p.Addr.Addr()) || slices.ContainsFunc(ingress.NameServerAddrs(p), ingress.IsPublic)
		}
	}

	for _, p := range v.Observed.ByID() {
		if !p.Routable() || v.Desired.Revoked[p.ID] || len(p.Public) > 0 {
			continue
		}

		problem := admin.Problem{Kind: admin.ProblemDNS, Severity: admin.SeverityInfo, Subject: nodeSubject(p)}
		if p.Gateway.Unlisted && ingress.HasNameServer(v) {
			problem.Message = fmt.Sprintf("%s joined from behind NAT, so DNS sends no visitors to it: if its router forwards port 443, set public_addresses in its node.toml", p.ID)
			out = append(out, problem)
		}

		for _, addr := range ingress.GatewayAddrs(p) {
			if !publicZone || ingress.IsPublic(addr.Addr()) || p.Addr.Addr().IsLoopback() {
				continue
			}
			if onInternet { // otherwise the whole cluster may serve a private network
				problem.Severity = admin.SeverityWarning
			}
			problem.Message = fmt.Sprintf("DNS gives out the private address %s for gateway %s, which visitors from the internet cannot reach: "+
				"set public_addresses in its node.toml to the address that visitors use", addr.Addr(), p.ID)
			out = append(out, problem)
		}
	}
	return out
}

// hostsWithoutGatewayProblems reports the hosts that do not resolve because none of the nodes that may serve them is a gateway.
func hostsWithoutGatewayProblems(v *perigee.View) []admin.Problem {
	if !ingress.HasNameServer(v) {
		return nil
	}

	// A node that is down may be a gateway, and is a problem of its own.
	var gateways []*perigee.Peer
	for id, p := range v.Observed.Nodes {
		if !v.Desired.Revoked[id] && (len(ingress.GatewayAddrs(p)) > 0 || !p.Routable() || !p.Addr.IsValid()) {
			gateways = append(gateways, p)
		}
	}

	var hosts []string
	reported := ingress.UnservedHosts(v) // see unservedHostProblems
	for host := range v.Desired.Hosts() {
		if slices.ContainsFunc(reported, func(u ingress.UnservedHost) bool { return u.Host == host }) {
			continue
		}

		served := slices.ContainsFunc(gateways, func(p *perigee.Peer) bool {
			_, ok := placement.Terminates(v.Desired, host, p.NodeClaims)
			return ok
		})
		if !served && len(ingress.NameServers(v, host)) > 0 {
			hosts = append(hosts, host)
		}
	}
	if len(hosts) == 0 {
		return nil
	}

	names := slices.Min(hosts)
	if len(hosts) > 1 {
		names += fmt.Sprintf(" and %d more", len(hosts)-1)
	}
	return clusterProblems(admin.ProblemDNS, admin.SeverityWarning, "perigee node ls", []string{
		"DNS has no address for " + names + ", because no node within the residency is a gateway: set https, and behind NAT also public_addresses, on such a node",
	})
}

// missingNameServerHints reports the zones that have more NS records than nodes. Only a zone's first node reports it.
func (s *Snapshot) missingNameServerHints() (out []string) {
	if s.DNS == nil {
		return nil
	}

	for _, zone := range s.DNS.Zones {
		nodes := ingress.NameServers(s.View, zone)
		if len(nodes) > 0 && len(nodes) < len(s.DNS.Servers) && nodes[0].ID == s.Self.ID {
			out = append(out, fmt.Sprintf("dns_servers lists %d name servers, but the cluster has only %d for %s: set dns, dns_servers and the same dns_zones on another node",
				len(s.DNS.Servers), len(nodes), zone))
		}
	}
	return out
}

// minDomesticRTT is the distance between two gateways from which the wrong one is noticeably slower.
const minDomesticRTT = 25 * time.Millisecond

// cityDatabaseHints reports that this name server cannot choose between the gateways of a large country.
func (s *Snapshot) cityDatabaseHints() []string {
	if s.DNS == nil || s.DNS.LocatesCities {
		return nil
	}

	var seen []perigee.RegionInfo
	for _, p := range s.View.Observed.ByID() {
		region, known := s.View.Desired.Regions.Lookup(p.Region)
		if !known || s.View.Desired.Revoked[p.ID] || len(ingress.GatewayAddrs(p)) == 0 {
			continue
		}
		for _, other := range seen {
			if other.Country == region.Country && other.Point.EstimateRTT(region.Point) >= minDomesticRTT {
				return []string{fmt.Sprintf("name server %s locates visitors only by country, so it cannot choose between %s and %s for those in %s: "+
					"add a city database to geo_databases in node.toml (docs/operate/gateways.md)", s.Self.ID, other.Code, region.Code, region.Country)}
			}
		}
		seen = append(seen, region)
	}
	return nil
}
