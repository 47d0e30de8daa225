package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// Crawlers, VPNs and wrong locations always account for a few distant clients.
const (
	minDistantNetworks = 10
	minDistantPercent  = 25
)

// distantGatewayHints reports that many of this node's clients would be better off at another gateway.
func (s *Snapshot) distantGatewayHints() []admin.Problem {
	a := s.Arrivals
	if a.Distant < minDistantNetworks || 100*a.Distant < minDistantPercent*a.Networks {
		return nil
	}
	remedy := "set dns and dns_servers in node.toml on two nodes, and delegate the domain to this GeoDNS; those nodes need port 53, and the zone cannot have DNSSEC or MX records"
	if slices.ContainsFunc(s.View.Observed.ByID(), func(p *perigee.Peer) bool { return p.DNS != "" }) {
		remedy = "unless a nearer gateway was down, check that each host is in dns_zones, and has NS records for the cluster's GeoDNS instead of A records"
	}
	return s.ownProblems(admin.ProblemDistantGateway, admin.SeverityInfo, "", []string{fmt.Sprintf(
		"%d of %d client networks that %s sampled in the last hour entered at a distant gateway, which adds about %v to each round trip:\n- %s (docs/operate/gateways.md)",
		a.Distant, a.Networks, s.Self.ID, a.Extra.Round(time.Millisecond), remedy)})
}
