package diagnosis

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// DNSSettings is the configuration of a name server.
type DNSSettings struct {
	Zones       []string
	Servers     []string
	ServerNodes map[string]perigee.NodeID // the servers that are assigned to a node
	Wildcard    bool

	LocatesCities bool
}

// ingressProblems reports gateways that clients cannot reach, and name servers that disagree.
func ingressProblems(v *perigee.View) []admin.Problem {
	return slices.Concat(
		unreachableGatewayProblems(v),
		probeProblems(v),
		gatewayAddressProblems(v),
		unservedHostProblems(v),
		hostsWithoutGatewayProblems(v),
		clusterProblems(admin.ProblemDNS, admin.SeverityWarning, "perigee node ls", differingRecordWarnings(v)),
	)
}

func unreachableGatewayProblems(v *perigee.View) (out []admin.Problem) {
	failing, anyWorks := ingress.Failing(v), false
	for _, p := range v.Observed.ByID() {
		if !p.Routable() || v.Desired.Revoked[p.ID] {
			continue
		}
		for _, addr := range ingress.GatewayAddrs(p) {
			if failing[addr] == nil {
				anyWorks = true
				continue
			}
			out = append(out, admin.Problem{
				Kind:     admin.ProblemGatewayUnreachable,
				Severity: admin.SeverityWarning,
				Subject:  nodeSubject(p),
				Command:  "perigee node ls",
				Message: fmt.Sprintf("gateway %s is unreachable at %s (from %s), so DNS omits this address for hosts that have a working one: open the TCP port, or correct public_addresses in its node.toml",
					p.ID, addr, strings.Join(failing[addr], ", ")),
			})
		}
	}
	if !anyWorks {
		for i := range out {
			out[i].Severity = admin.SeverityCritical
		}
	}
	return out
}

// differingRecordWarnings names each zone whose running name servers have different dns_records.
func differingRecordWarnings(v *perigee.View) (out []string) {
	first, reported := map[string]*perigee.Peer{}, map[string]bool{}
	for _, p := range v.Observed.ByID() {
		if !p.Routable() {
			continue
		}
		for _, zone := range slices.Sorted(maps.Keys(p.Zones)) {
			if other := first[zone]; other == nil {
				first[zone] = p
			} else if other.Zones[zone] != p.Zones[zone] && !reported[zone] {
				reported[zone] = true
				out = append(out, fmt.Sprintf("%s and %s serve different records for %s: give them the same dns_records and run `perigee node upgrade`", other.ID, p.ID, zone))
			}
		}
	}
	return out
}

// ownDNSProblems reports this node's geolocation and DNS settings that cannot take effect.
func (s *Snapshot) ownDNSProblems() []admin.Problem {
	var databases, settings []string
	for _, p := range s.GeoDatabaseErrors {
		databases = append(databases, fmt.Sprintf("%s cannot use a geolocation database (%s): replace the file, or correct geo_databases in node.toml", s.Self.ID, p))
	}
	if s.DNS != nil {
		for _, name := range s.DNS.Servers {
			if id, ok := s.DNS.ServerNodes[name]; ok && (s.View.Observed.Nodes[id] == nil || s.View.Desired.Revoked[id]) {
				settings = append(settings, fmt.Sprintf("%s has no address for name server %s, because it does not see a node %s: start that node, or correct dns_servers in node.toml", s.Self.ID, name, id))
			}
		}
		domain := s.View.Desired.Domain
		if s.DNS.Wildcard && !slices.ContainsFunc(s.DNS.Zones, func(zone string) bool { return ingress.InZone(domain, zone) }) {
			settings = append(settings, fmt.Sprintf(`dns_wildcard or acme_dns = "builtin" has no effect on %s, which does not serve %s: add that domain to dns_zones in node.toml`, s.Self.ID, domain))
		}
	}
	return slices.Concat(
		s.ownProblems(admin.ProblemGeoDatabase, admin.SeverityWarning, "perigee node ls", databases),
		s.ownProblems(admin.ProblemDNS, admin.SeverityWarning, "perigee node ls", settings),
		s.ownProblems(admin.ProblemDNS, admin.SeverityInfo, "", s.missingNameServerHints()),
		s.ownProblems(admin.ProblemGeoDatabase, admin.SeverityInfo, "", s.cityDatabaseHints()),
	)
}
