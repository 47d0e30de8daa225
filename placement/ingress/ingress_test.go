package ingress

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// viewOf returns a cluster of gateways at 192.0.2.1 and so on. The first is this node and a name server.
func viewOf(ids ...perigee.NodeID) *perigee.View {
	nodes := map[perigee.NodeID]*perigee.Peer{}
	for i, id := range ids {
		nodes[id] = &perigee.Peer{
			NodeClaims: perigee.NodeClaims{ID: id, Region: perigee.Region(id[:3])}, State: perigee.NodeAlive,
			Row: perigee.Row{Manifests: feature.Level, HTTPS: "[::]:443", Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)}), 7443)},
		}
	}
	nodes[ids[0]].DNS, nodes[ids[0]].Zones = ":53", map[string]uint32{"example": 0}
	return &perigee.View{
		Desired:  perigee.NewDesired(perigee.Desired{Domain: "fn.example", Regions: perigee.BuiltinRegions(), Revoked: map[perigee.NodeID]bool{}}),
		Observed: &perigee.Observed{Self: ids[0], Nodes: nodes},
	}
}

func TestEachPublicAddressIsProbedByThreeNodesInOtherRegions(t *testing.T) {
	v := viewOf("fra-1", "fra-2", "fra-3", "wdc-1", "wdc-2", "syd-1", "tok-1", "sao-1")
	v.Observed.Nodes["sao-1"].State = perigee.NodeDead
	checkers := map[netip.AddrPort][]perigee.NodeID{}
	for id := range v.Observed.Nodes {
		for _, addr := range AssignedAddrs(v, id) {
			checkers[addr] = append(checkers[addr], id)
		}
	}
	for id, p := range v.Observed.Nodes {
		got := checkers[GatewayAddrs(p)[0]]
		unfit := slices.ContainsFunc(got, func(c perigee.NodeID) bool { return c[:3] == id[:3] || c == "sao-1" })
		if unfit || (len(got) == checkersPerAddress) != p.Routable() {
			t.Errorf("%s is checked by %v", id, got)
		}
	}
	v.Observed.Nodes["fra-1"].DNS = ""
	if got := AssignedAddrs(v, "wdc-1"); got != nil {
		t.Errorf("without a name server, wdc-1 checks %v", got)
	}
}

func TestIPv6AddressIsProbedByNodesWithIPv6(t *testing.T) {
	v := viewOf("fra-1", "wdc-1", "syd-1")
	fra := netip.MustParseAddrPort("[2001:db8::1]:443")
	v.Observed.Nodes["fra-1"].Public = []netip.AddrPort{fra}
	if !slices.Contains(AssignedAddrs(v, "syd-1"), fra) {
		t.Error("no other node has IPv6, but syd-1 does not try")
	}
	v.Observed.Nodes["wdc-1"].Public = []netip.AddrPort{netip.MustParseAddrPort("[2001:db8::2]:443")}
	if slices.Contains(AssignedAddrs(v, "syd-1"), fra) || !slices.Contains(AssignedAddrs(v, "wdc-1"), fra) {
		t.Error("wdc-1 has IPv6, but is not the only checker")
	}
}

func TestAddressIsUnreachableOnlyIfMostRunningCheckersAgree(t *testing.T) {
	v := viewOf("fra-1", "wdc-1", "syd-1", "tok-1")
	report := func(id perigee.NodeID, failure string) {
		v.Observed.Nodes[id].Checks = map[string]string{"192.0.2.1:443": failure}
	}
	expect := func(want string) {
		t.Helper()
		if got := fmt.Sprint(Failing(v)); got != want {
			t.Errorf("failing: %s, want %s", got, want)
		}
	}
	report("wdc-1", "timeout")
	report("syd-1", "")
	expect("map[]")
	report("tok-1", "timeout")
	expect("map[192.0.2.1:443:[tok-1: timeout wdc-1: timeout]]")
	v.Observed.Nodes["tok-1"].State = perigee.NodeDead
	expect("map[]")
}

func TestWildcardCertificateNeedsANameServerThatAsksForIt(t *testing.T) {
	v := viewOf("fra-1", "wdc-1")
	if WildcardRequested(v) {
		t.Error("no name server asks for a wildcard, but one is requested")
	}
	v.Observed.Nodes["fra-1"].Wildcard = true
	if !WildcardRequested(v) {
		t.Error("a name server asks for a wildcard, but none is requested")
	}
}

func TestOnlyIssuersAllowedForHostPublishItsACMEDNSChallenge(t *testing.T) {
	v := viewOf("fra-1", "fra-2", "fra-3", "wdc-1")
	fn := &perigee.Function{Name: "law", Live: &perigee.Revision{Manifest: perigee.Manifest{
		Name: "law", Routes: []perigee.Route{{Host: "law.fn.example"}}, Placement: perigee.Policy{Residency: []string{"eu"}},
	}}}
	v.Desired = perigee.NewDesired(perigee.Desired{
		Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{"law": fn}, Revoked: map[perigee.NodeID]bool{"fra-3": true},
	})
	for id, p := range v.Observed.Nodes {
		if p.Challenges = map[string]string{"fn.example": string(id)}; id != "fra-2" {
			p.Roles = []perigee.Role{perigee.RoleIssuer}
		}
	}
	if got := Challenges(v, "fn.example"); !slices.Equal(got, []string{"fra-1"}) {
		t.Errorf("challenges: %v", got)
	}
}

func TestNameServerBehindNATHasItsPublicAddress(t *testing.T) {
	for translated, want := range map[bool]string{true: "203.0.113.7", false: "10.0.0.7"} {
		var p perigee.Peer
		p.Addr, p.DNS = netip.MustParseAddrPort("203.0.113.7:7443"), "10.0.0.7:53"
		p.Gateway.Translated = translated
		if got := NameServerAddrs(&p); len(got) != 1 || got[0].String() != want {
			t.Errorf("behind NAT %t: got %v, want %s", translated, got, want)
		}
	}
}
