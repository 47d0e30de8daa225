package probe

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// probeTwice routes 1,000 hosts, and lets every node probe twice. The probes whose "SERVICE IP:PORT" starts with
// broken fail. It returns the number of probes.
func probeTwice(t *testing.T, v *perigee.View, broken string) int32 {
	manifest := perigee.Manifest{Name: "shop"}
	for i := range 1000 {
		manifest.Routes = append(manifest.Routes, perigee.Route{Host: fmt.Sprintf("h%d.example", i)})
	}
	v.Desired = perigee.NewDesired(perigee.Desired{
		Regions:   perigee.BuiltinRegions(),
		Functions: map[string]*perigee.Function{"shop": {Name: "shop", Live: &perigee.Revision{Manifest: manifest}}},
	})

	var count atomic.Int32
	for id, node := range v.Observed.Nodes {
		v.Observed.Self = id
		p := Prober{
			View:    func() *perigee.View { return v },
			Publish: func(probes map[string]string) { node.Probes = probes },
			Probe: func(_ context.Context, s ingress.Service, addr netip.AddrPort, _ string) error {
				count.Add(1)
				if strings.HasPrefix(fmt.Sprint(s, " ", addr), broken) {
					return wrongResponse("wrong")
				}
				return nil
			},
		}
		p.probeAll(t.Context())
		p.probeAll(t.Context())
	}
	return count.Load()
}

func TestNumberOfProbesDoesNotDependOnHosts(t *testing.T) {
	const checkersPerAddress = 3
	const rounds, targets = 2, 5 + 2 // five gateways, and a name server over UDP and TCP
	if got := probeTwice(t, clusterOf("fra-1", "wdc-1", "syd-1", "tok-1", "sao-1"), "nothing"); got != rounds*targets*checkersPerAddress {
		t.Errorf("%d probes", got)
	}
}

func TestFailedProbesAreReportedWithoutChangingDNS(t *testing.T) {
	type peer = *perigee.Peer
	balancer := []netip.AddrPort{netip.MustParseAddrPort("192.0.2.9:443")}
	for _, test := range []struct {
		name, broken, want string
		change             func(fra, wdc peer)
	}{
		{"closed name server", "dns 192.0.2.1:53", "fra-1 dns", func(_, _ peer) {}},
		{"name server on another port", "dns 192.0.2.1:53", "fra-1 dns", func(fra, _ peer) { fra.DNS = ":5353" }},
		{"name server behind 1:1 NAT", "dns 10.", "", func(fra, _ peer) { fra.DNS = "10.0.0.1:53" }},
		{"load balancer without DNS", "dns 192.0.2.9", "", func(fra, _ peer) { fra.Public = balancer }},
		{"another server", "https 192.0.2.2", "wdc-1 https", func(_, wdc peer) { wdc.Gateway.Translated = true }},
		{"one gateway on another port", "https 192.0.2.2:443", "wdc-1 https", func(_, wdc peer) { wdc.HTTPS = "[::]:8443" }},
		{"all on another port", "https 192.0.2.2:443", "", func(fra, wdc peer) { fra.HTTPS, wdc.HTTPS = "[::]:8443", "[::]:8443" }},
		{"proxy", "https 192.0.2.2", "wdc-1 https?", func(_, wdc peer) { wdc.Gateway.Proxied = true }},
		{"no hairpinning", "https 192.0.2.2", "wdc-1 https?", func(_, wdc peer) { wdc.Region, wdc.Gateway.Translated = "fra", true }},
		{"single node", "https", "fra-1 https", func(_, wdc peer) { wdc.State = perigee.NodeLeft }},
		{"port 80 on one node", "http 192.0.2.2:80", "wdc-1 http", func(fra, _ peer) { fra.Gateway.Port80 = true }},
		{"port 80 on no node", "http ", "", func(_, _ peer) {}},
		{"UDP blocked", "http3", "wdc-1 http3", func(_, wdc peer) { wdc.Gateway.HTTP3 = true }},
	} {
		v := clusterOf("fra-1", "wdc-1")
		test.change(v.Observed.Nodes["fra-1"], v.Observed.Nodes["wdc-1"])
		probeTwice(t, v, test.broken)

		got := ""
		for _, f := range ingress.Failures(v) {
			got += fmt.Sprint(f.Node.ID, " ", f.Service)
			if f.Doubtful {
				got += "?"
			}
		}
		if got != test.want || len(ingress.Failing(v)) > 0 {
			t.Errorf("%s: reported %q, want %q; omitted from DNS: %v", test.name, got, test.want, ingress.Failing(v))
		}
	}
}

func TestOneProberWithBrokenPathIsOutvoted(t *testing.T) {
	v := clusterOf("fra-1", "wdc-1", "syd-1")
	probeTwice(t, v, "nothing")
	for key := range v.Observed.Nodes["syd-1"].Probes {
		v.Observed.Nodes["syd-1"].Probes[key] = "timeout"
	}
	if got := ingress.Failures(v); len(got) > 0 {
		t.Error(got)
	}
}

func TestGatewaysAreProbedWithAnyDNSProvider(t *testing.T) {
	type peer = *perigee.Peer
	private := netip.MustParseAddrPort("10.0.0.2:7443")
	for _, test := range []struct {
		name          string
		worked, inDNS bool
		want          string
		change        func(wdc peer)
	}{
		{"blocked", true, false, "warning", func(peer) {}},
		{"blocked in a private network", true, false, "warning", func(wdc peer) { wdc.Addr = private }},
		{"blocked behind NAT", true, false, "warning", func(wdc peer) { wdc.Region, wdc.Gateway.Translated = "fra", true }},
		{"never opened", false, true, "warning", func(peer) {}},
		{"declared", false, false, "warning", func(wdc peer) { wdc.Public = ingress.GatewayAddrs(wdc) }},
		{"firewalled worker", false, false, "hint", func(peer) {}},
		{"restricted to its proxy", true, false, "hint", func(wdc peer) { wdc.Gateway.Proxied = true }},
		{"behind a load balancer", false, false, "", func(wdc peer) { wdc.Gateway.Proxied = true }},
		{"private worker", false, false, "", func(wdc peer) { wdc.Addr = private }},
		{"no listener", true, true, "", func(wdc peer) { wdc.HTTPS = "" }},
		{"behind a home router", true, true, "", func(wdc peer) { wdc.Gateway.Unlisted = true }},
		{"listener in another network", true, false, "", func(wdc peer) { wdc.HTTPS = "192.168.1.2:443" }},
		{"development", true, false, "", func(wdc peer) { wdc.HTTPS, wdc.Addr = "127.0.0.1:8443", netip.MustParseAddrPort("127.0.0.1:1") }},
	} {
		v := clusterOf("fra-1", "wdc-1")
		fra, wdc := v.Observed.Nodes["fra-1"], v.Observed.Nodes["wdc-1"]
		fra.DNS, fra.Zones = "", nil
		shop := &perigee.Function{Name: "shop", Live: &perigee.Revision{Manifest: perigee.Manifest{Name: "shop"}}}
		v.Desired = perigee.NewDesired(perigee.Desired{Domain: "fn.example", Functions: map[string]*perigee.Function{"shop": shop}})
		test.change(wdc)

		open := test.worked
		p := Prober{
			View:    func() *perigee.View { return v },
			Publish: func(probes map[string]string) { fra.Probes = probes },
			Probe: func(_ context.Context, _ ingress.Service, addr netip.AddrPort, _ string) error {
				if !open && addr.Addr() != fra.Addr.Addr() {
					return context.DeadlineExceeded
				}
				return nil
			},
			Resolve: func(context.Context, string) []netip.Addr {
				if test.inDNS {
					return []netip.Addr{wdc.Addr.Addr()}
				}
				return nil
			},
		}

		// The port is closed after a reboot.
		p.probeAll(t.Context())
		open, wdc.State = false, perigee.NodeDead
		p.probeAll(t.Context())
		wdc.State = perigee.NodeAlive
		p.probeAll(t.Context())
		p.probeAll(t.Context())

		got := ""
		for _, f := range ingress.Failures(v) {
			if f.Doubtful || f.MaybeUnused {
				got += "hint"
			} else {
				got += "warning"
			}
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestWorkingGatewaysAreProbedRarelyWithoutNameServer(t *testing.T) {
	v := clusterOf("fra-1", "wdc-1")
	fra := v.Observed.Nodes["fra-1"]
	fra.DNS, fra.Zones = "", nil
	shop := &perigee.Function{Name: "shop", Live: &perigee.Revision{Manifest: perigee.Manifest{Name: "shop"}}}
	v.Desired = perigee.NewDesired(perigee.Desired{Domain: "fn.example", Functions: map[string]*perigee.Function{"shop": shop}})

	var probes atomic.Int64
	var failure error
	p := Prober{
		View:    func() *perigee.View { return v },
		Publish: func(results map[string]string) { fra.Probes = results },
		Probe: func(context.Context, ingress.Service, netip.AddrPort, string) error {
			probes.Add(1)
			return failure
		},
	}
	runFor := func(d time.Duration) (count int64) {
		for range d / probeInterval {
			p.probeAll(t.Context())
		}
		return probes.Swap(0)
	}

	perRound := runFor(probeInterval)
	if got := runFor(400 * time.Second); perRound == 0 || got != 5*perRound {
		t.Errorf("%d probes in 400 seconds, and %d in one round", got, perRound)
	}

	for wait := range roundsPerQuietProbe {
		runFor(time.Duration(wait) * probeInterval)
		failure = context.DeadlineExceeded
		runFor(90 * time.Second)
		if len(ingress.Failures(v)) == 0 {
			t.Error("a blocked gateway is not reported after 90 seconds")
		}
		failure = nil
		runFor(20 * time.Second)
		if len(ingress.Failures(v)) != 0 {
			t.Error("a repaired gateway is still reported after 20 seconds")
		}
	}
}
