package main

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestDNSAdviceListsRecordsToAddOrReplace(t *testing.T) {
	addrs := func(list ...string) (out []netip.Addr) {
		for _, s := range list {
			out = append(out, netip.MustParseAddr(s))
		}
		return out
	}
	gateways := addrs("203.0.113.7", "2001:db8::7")
	for _, c := range []struct {
		found []netip.Addr
		want  string
	}{
		{nil, "a.example.com does not exist in DNS yet; add these records:\n  a.example.com.  A     203.0.113.7\n  a.example.com.  AAAA  2001:db8::7\n"},
		{addrs("192.0.2.1"), "a.example.com resolves to [192.0.2.1], which is not this cluster; replace its DNS records with:\n  a.example.com.  A     203.0.113.7\n  a.example.com.  AAAA  2001:db8::7\n"},
		{addrs("192.0.2.1", "203.0.113.7"), ""},
	} {
		if got := formatMissingDNSRecords("a.example.com", gateways, c.found); got != c.want {
			t.Errorf("got\n%swant\n%s", got, c.want)
		}
	}
	peer := func(addr, https string, state perigee.NodeState) admin.NodeStatus {
		return admin.NodeStatus{Peer: perigee.Peer{Row: perigee.Row{Addr: netip.MustParseAddrPort(addr), HTTPS: https}, State: state}}
	}
	got := publicGatewayAddrs([]admin.NodeStatus{
		peer("203.0.113.9:7443", ":443", perigee.NodeAlive), peer("203.0.113.7:7443", ":443", perigee.NodeAlive), peer("203.0.113.7:7444", ":443", perigee.NodeAlive),
		peer("203.0.113.8:7443", "", perigee.NodeAlive), peer("203.0.113.10:7443", ":443", perigee.NodeDead), peer("10.0.0.1:7443", ":443", perigee.NodeAlive), peer("127.0.0.1:7443", ":443", perigee.NodeAlive),
	})
	if len(got) != 2 || got[0] != netip.MustParseAddr("203.0.113.7") || got[1] != netip.MustParseAddr("203.0.113.9") {
		t.Errorf("gateways: %v", got)
	}
}

func TestClusterInitSetsUpGeoDNS(t *testing.T) {
	t.Setenv(homeEnvVar, t.TempDir())
	dir := t.TempDir()
	const domain, address, servers = " --domain fn.example.com", " --dns 127.0.0.1:53", " --dns-servers fra-1=ns1.example.com,ns2.example.com"
	for _, c := range []struct {
		flags, want string
		code        int
	}{
		{domain + address, "needs both flags", 2},
		{domain + servers, "needs both flags", 2},
		{address + servers, "needs a domain", 2},
		{domain + address + servers, "fn.example.com.  NS  ns1.example.com.", 0},
	} {
		var out strings.Builder
		if code := run(t.Context(), strings.Fields("cluster init --region fra --dir "+dir+c.flags), nil, &out, &out); code != c.code || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: exit %d: %s", c.flags, code, &out)
		}
	}
	if cfg, err := configs.Load(dir + "/node.toml"); err != nil || cfg.DNS != "127.0.0.1:53" || !slices.Equal(cfg.DNSServers, []string{"fra-1=ns1.example.com", "ns2.example.com"}) {
		t.Errorf("got dns = %q and dns_servers = %q, %v", cfg.DNS, cfg.DNSServers, err)
	}
}

func TestDNSAdviceDoesNotUndoGeoDNS(t *testing.T) {
	nodes := make([]admin.NodeStatus, 2)
	nodes[0].Region, nodes[1].Region, nodes[1].Zones = "fra", "syd", map[string]uint32{"fn.example.com": 0}
	if got := preferGeoDNS("A records\n", "shop.fn.example.com", nodes); strings.Contains(got, "A records") || !strings.Contains(got, "NS records of fn.example.com") {
		t.Errorf("inside the zone: %s", got)
	}
	if got := preferGeoDNS("A records\n", "example.com", nodes); !strings.Contains(got, "A records\nclients choose") {
		t.Errorf("outside the zone: %s", got)
	}
}

// fakeResolver has the addresses of each host, or "" if the lookup times out.
type fakeResolver map[string]string

func (r fakeResolver) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	addr, known := r[host]
	if addr == "" {
		return nil, &net.DNSError{Name: host, IsNotFound: !known, IsTimeout: known}
	}

	var found []netip.Addr
	for text := range strings.FieldsSeq(addr) {
		found = append(found, netip.MustParseAddr(text))
	}
	return found, nil
}

func TestStatusReportsHostsThatDoNotPointAtCluster(t *testing.T) {
	nodes := make([]admin.NodeStatus, 2)
	nodes[0].Addr, nodes[0].HTTPS, nodes[0].State = netip.MustParseAddrPort("203.0.113.7:7443"), ":443", perigee.NodeAlive
	nodes[1].Addr, nodes[1].HTTPS, nodes[1].State = netip.MustParseAddrPort("203.0.113.8:7443"), ":443", perigee.NodeDead
	resolver := fakeResolver{"good.example": "::ffff:203.0.113.7", "stopped.example": "203.0.113.8", "old.example": "192.0.2.1", "slow.example": ""}
	resolver["stale.example"] = "203.0.113.7 2001:db8::1"
	resolver["nat64.example"] = "203.0.113.7 64:ff9b::203.0.113.7"
	for host, want := range map[string]string{
		"stale.example":   "also resolves to [2001:db8::1]",
		"nat64.example":   "",
		"good.example":    "",
		"stopped.example": "",
		"shop.internal":   "",
		"old.example":     "resolves to [192.0.2.1], which is not this cluster",
		"slow.example":    "could not be checked",
		"*.fn.example":    "*.fn.example.  A     203.0.113.7",
	} {
		got := dnsRecordProblems(t.Context(), resolver, nodes, "fn.example", map[string][]string{host: nil})
		if (len(got) == 0) != (want == "") || (want != "" && !strings.Contains(got[host].Message, want)) {
			t.Errorf("%s: got %+v, want %q", host, got, want)
		}
	}
}

func TestDNSAdviceKeepsRecordsOfProxy(t *testing.T) {
	nodes := make([]admin.NodeStatus, 1)
	nodes[0].Addr, nodes[0].HTTPS, nodes[0].State = netip.MustParseAddrPort("203.0.113.7:7443"), ":443", perigee.NodeAlive
	nodes[0].Gateway.Proxied = true
	resolver := fakeResolver{"shop.example": "192.0.2.1", "slow.example": ""}
	for host, want := range map[string]string{
		"shop.example": "right if that is the CDN or proxy in front of [203.0.113.7]",
		"slow.example": "could not be checked",
		"new.example":  "does not exist in DNS yet",
	} {
		if got := adviseOnHost(t.Context(), resolver, nodes, host, ""); !strings.Contains(got, want) || strings.Contains(got, "replace") {
			t.Errorf("%s: got %q, want %q", host, got, want)
		}
	}
}

func TestClusterInitPrintsRecordAndRedirectsOnlyOnStandardPorts(t *testing.T) {
	t.Setenv(homeEnvVar, t.TempDir())
	for flags, want := range map[string]string{
		"":                                       "",
		"--redirect-http":                        ":80",
		"--acme-email a@b":                       ":80",
		"--acme-email a@b --https 127.0.0.2:443": "127.0.0.2:80",
		"--acme-email a@b --https :8443":         "",
		"--acme-email a@b --http :8080":          "",
		"--acme-email a@b --redirect-http=false": "",
	} {
		dir := t.TempDir()
		_, _, stderr := perigeeRun(strings.Fields("cluster init --region fra --domain fn.example --advertise 203.0.113.7:7443 --dir " + dir + " " + flags)...)
		cfg, err := configs.Load(dir + "/node.toml")
		if err != nil || cfg.RedirectHTTP != (want != "") || (want != "" && cfg.HTTP != want) || !strings.Contains(stderr, "*.fn.example.  A     203.0.113.7") {
			t.Errorf("%s: got http = %q and redirect_http = %t, %v\n%s", flags, cfg.HTTP, cfg.RedirectHTTP, err, stderr)
		}
	}
}
