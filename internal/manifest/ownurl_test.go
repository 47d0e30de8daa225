package manifest_test

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

func TestOwnURLNamesTheRouteThatVisitorsUse(t *testing.T) {
	gateway := &perigee.Peer{}
	gateway.HTTPS = "[::]:443"
	v := &perigee.View{
		Desired:  perigee.NewDesired(perigee.Desired{Domain: "fn.test"}),
		Observed: &perigee.Observed{Self: "worker", Nodes: map[perigee.NodeID]*perigee.Peer{"worker": {}, "gateway": gateway}},
	}
	redirect, wildcard := perigee.Route{Host: "old.test", Redirect: "https://shop.test"}, perigee.Route{Host: "*.shop.test"}
	for want, m := range map[string]perigee.Manifest{
		"https://shop.fn.test":       {},
		"https://shop.fn.test/api":   {Routes: []perigee.Route{{Path: "/api/"}}},
		"https://shop.test":          {Routes: []perigee.Route{redirect, wildcard, {Host: "shop.test"}, {Host: "second.test"}}},
		"https://wildcard.shop.test": {Routes: []perigee.Route{redirect, wildcard}},
		"http://shop.internal":       {Private: true},
	} {
		m.Name = "shop"
		if got := manifest.OwnURL(&m, v); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}

	gateway.HTTPS = "[::]:8443"
	if got := manifest.OwnURL(&perigee.Manifest{Name: "shop"}, v); got != "https://shop.fn.test:8443" {
		t.Errorf("behind a gateway on another port, got %s", got)
	}
}
