package diagnosis

import (
	"fmt"
	"net/netip"
	"regexp"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// withGeoDNS returns the snapshot of the name server wdc-1, in a healthy cluster with fra-1 and one host.
func withGeoDNS() *Snapshot {
	const zone = "fn.example.com"
	nodes := map[perigee.NodeID]*perigee.Peer{}
	for id, addr := range map[perigee.NodeID]string{"wdc-1": "192.0.2.1:7443", "fra-1": "192.0.2.2:7443"} {
		nodes[id] = &perigee.Peer{
			NodeClaims: perigee.NodeClaims{ID: id, Region: perigee.Region(id[:3])},
			State:      perigee.NodeAlive,
			Row:        perigee.Row{Manifests: feature.Level, HTTPS: "[::]:443", Addr: netip.MustParseAddrPort(addr)},
		}
	}
	nodes["wdc-1"].DNS, nodes["wdc-1"].Zones = ":53", map[string]uint32{zone: 0}

	shop := &perigee.Function{Name: "shop", Live: &perigee.Revision{Manifest: perigee.Manifest{Name: "shop"}}}
	desired := perigee.Desired{Domain: zone, Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{"shop": shop}}
	return &Snapshot{
		Self:  nodes["wdc-1"].NodeClaims,
		View:  &perigee.View{Desired: perigee.NewDesired(desired), Observed: &perigee.Observed{Self: "wdc-1", Nodes: nodes}},
		Local: Local{DNS: &DNSSettings{Zones: []string{zone}, Servers: []string{"ns1.example.com"}}},
	}
}

func TestEachFaultOnVisitorsPathIsReportedOnce(t *testing.T) {
	var (
		s        *Snapshot
		wdc, fra *perigee.Peer
	)
	vpn := netip.MustParseAddrPort("100.64.0.2:7443")
	fail := func(keys ...string) {
		fra.Probes = map[string]string{}
		for _, key := range keys {
			fra.Probes["wdc-1 "+key] = "timeout"
		}
	}

	for i, test := range []struct {
		want   string // matches the only problem
		change func()
	}{
		{"", func() {}},
		{"warning name server wdc-1 does not answer at", func() { fail("dns 192.0.2.1:53", "dns-tcp 192.0.2.1:53") }},
		{"warning requests do not reach gateway wdc-1", func() { fail("https 192.0.2.1:443") }},
		{"info requests do not reach", func() { fail("https 192.0.2.1:443"); wdc.Gateway.Proxied = true }},
		{"warning gateway wdc-1 is unreachable", func() { fail("https 192.0.2.1:443"); fra.Checks = map[string]string{"192.0.2.1:443": "timeout"} }},
		{"info requests do not reach .*no visitors are sent", func() { fail("https 192.0.2.1:443"); wdc.DNS, wdc.Zones = "", nil }},
		{"info .*redirect_http", func() { fail("http 192.0.2.1:80"); fra.Gateway.Port80 = true }},
		{"warning .*private address 100.64.0.2", func() { fra.Addr = vpn }},
		{"info .*private address", func() { wdc.Addr, fra.HTTPS = vpn, "" }},
		{"", func() { fra.Public = []netip.AddrPort{vpn} }},
		{"info fra-1 joined from behind NAT", func() { fra.Gateway.Unlisted = true }},
		{"warning DNS has no address for shop.fn.example.com", func() { wdc.HTTPS, fra.HTTPS = "", "" }},
		{"info dns_servers lists 2", func() { s.DNS.Servers = append(s.DNS.Servers, "ns2.example.com") }},
		{"info .*between sjc and wdc", func() { fra.Region = "sjc" }},
		{"", func() { fra.Region, s.DNS.LocatesCities = "sjc", true }},
	} {
		s = withGeoDNS()
		wdc, fra = s.View.Observed.Nodes["wdc-1"], s.View.Observed.Nodes["fra-1"]
		test.change()

		got, pattern := "", "^$"
		for _, p := range append(ingressProblems(s.View), s.ownDNSProblems()...) {
			got += fmt.Sprintln(p.Severity, p.Message)
		}
		if test.want != "" {
			pattern = "^" + test.want + ".*\n$"
		}
		if !regexp.MustCompile(pattern).MatchString(got) {
			t.Errorf("case %d: got %q, want %q", i, got, test.want)
		}
	}
}
