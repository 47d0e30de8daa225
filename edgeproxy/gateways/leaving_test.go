package gateways

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
)

// leavingWashington returns a cluster with one host, in which wdc-1 is about to stop, and that node's Chooser.
func leavingWashington(residency ...string) (*perigee.View, *Chooser) {
	v := view()
	v.Observed.Nodes["fra-1"].DNS = ":53"
	v.Observed.Nodes["wdc-1"].Gateway.Leaving = true

	manifest := perigee.Manifest{Name: "shop", Routes: []perigee.Route{{Host: "shop.example"}}, Placement: perigee.Policy{Residency: residency}}
	v.Desired = perigee.NewDesired(perigee.Desired{
		Regions:   perigee.BuiltinRegions(),
		Functions: map[string]*perigee.Function{"shop": {Name: "shop", Live: &perigee.Revision{Manifest: manifest}}},
	})
	return v, New(Config{Self: "wdc-1", Locate: func(netip.Addr) geo.Place { return geo.Place{} }})
}

func TestLeavingGatewayIsNamedOnlyIfNoOtherMayServe(t *testing.T) {
	v, c := leavingWashington()
	v.Observed.Nodes["ams-1"].Gateway.Unlisted = true
	if got := fmt.Sprint(c.Addrs(v, "shop.example", netip.Addr{})); got != "[192.0.2.2]" {
		t.Errorf("got %s, want only Frankfurt", got)
	}

	v, c = leavingWashington("wdc")
	if got := fmt.Sprint(c.Addrs(v, "shop.example", netip.Addr{})); got != "[192.0.2.1]" {
		t.Errorf("got %s, want Washington for a host that resides there", got)
	}
}

func TestLeavingGatewayOutlastsResolversAndBrowsers(t *testing.T) {
	v, c := leavingWashington()
	left := time.Now()
	expect := func(after time.Duration, want bool) {
		t.Helper()
		if got := c.ExpectsClients(v, left, left.Add(after)); got != want {
			t.Errorf("after %v: got %t", after, got)
		}
	}

	expect(21*time.Second, true)
	expect(30*time.Second, false)

	c.NoteArrival("shop.example", netip.Addr{}, "wdc", left.Add(20*time.Second))
	expect(80*time.Second, true)
	expect(85*time.Second, false)
}

func TestLeavingGatewayWaitsOnlyIfThatHelpsClients(t *testing.T) {
	type nodes = map[perigee.NodeID]*perigee.Peer
	now := time.Now()
	for name, test := range map[string]struct {
		residency []string
		change    func(nodes)
		want      bool
	}{
		"named alone":           {want: true},
		"already draining":      {want: true, change: func(n nodes) { n["wdc-1"].Draining = true }},
		"no name server":        {change: func(n nodes) { n["fra-1"].DNS = "" }},
		"no gateway":            {change: func(n nodes) { n["wdc-1"].HTTPS = "" }},
		"last gateway":          {change: func(n nodes) { n["fra-1"].Gateway.Leaving, n["ams-1"].State = true, perigee.NodeDead }},
		"last in the residency": {residency: []string{"wdc"}},
		"outside the residency": {residency: []string{"eu"}},
		"has a neighbour":       {want: true, change: func(n nodes) { n["ams-1"].Region = "wdc" }},
	} {
		v, c := leavingWashington(test.residency...)
		if test.change != nil {
			test.change(v.Observed.Nodes)
		}
		if got := c.ExpectsClients(v, now, now); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestGatewayThatIsTooOldIsNamedOnlyIfNoOtherMayServe(t *testing.T) {
	for residency, wantNamed := range map[string]bool{"eu": false, "fra": true} {
		v, c := leavingWashington(residency)
		v.Desired.Functions["shop"].Live.Manifest.FeatureLevel, v.Observed.Nodes["fra-1"].Manifests = 12, 11

		got := c.Addrs(v, "shop.example", netip.Addr{})
		if named := slices.Contains(got, netip.MustParseAddr("192.0.2.2")); named != wantNamed {
			t.Errorf("residency %s: got %v", residency, got)
		}
	}
}
