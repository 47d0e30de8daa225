package dns

import (
	"fmt"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/perigee-edge/perigee"
)

func TestServerAnswersForAliasTargetsAndWildcardRoutes(t *testing.T) {
	v := world(func(n map[perigee.NodeID]*perigee.Peer) {
		n["fra-1"].Roles, n["fra-1"].Challenges = []perigee.Role{perigee.RoleIssuer}, map[string]string{"tenants.example.org": "proof"}
	})
	functions := v.Desired.Functions
	functions["hello"].Live.Manifest.Routes = []perigee.Route{{Host: "law.example.org", Path: "/hello"}, {Host: "*.tenants.example.org"}}
	functions["law"].Live.Manifest.Routes = []perigee.Route{{Host: "law.example.org"}, {Host: "*.eu.fn.example.com"}}
	functions["law"].Live.Manifest.Placement.Residency = []string{"ams"}
	functions["us"].Live.Manifest.Private = true
	v.Desired = perigee.NewDesired(*v.Desired)
	s := start(t, v, nil)

	const amsterdam, washington = "192.0.2.3", "192.0.2.4"
	for _, c := range []struct {
		label string
		qtype uint16
		want  string
	}{
		{"hello", dns.TypeA, washington},
		{"hello", dns.TypeTXT, "proof"},
		{"law", dns.TypeA, amsterdam},
		{"any.eu", dns.TypeA, amsterdam},
		{"eu", dns.TypeA, "NOERROR[]"},
		{"a.b.eu", dns.TypeA, "NXDOMAIN"},
		{"us", dns.TypeA, "NXDOMAIN"},
	} {
		m := ask(t, s, "udp", question(c.label+".fn.example.com", c.qtype, ""))
		if got := fmt.Sprint(dns.RcodeToString[m.Rcode], m.Answer); !strings.Contains(got, c.want) || len(m.Answer) > 1 {
			t.Errorf("%s: got %s, want %s", c.label, got, c.want)
		}
	}
}
