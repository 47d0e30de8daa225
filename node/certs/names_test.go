package certs

import (
	"fmt"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
)

func routedAt(name, host string, residency ...string) *perigee.Function {
	m := perigee.Manifest{Name: name, Routes: []perigee.Route{{Host: host}}, Placement: perigee.Policy{Residency: residency}}
	return &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: m}}
}

func TestHostsGetOwnCertificatesWhenResidencyRestrictsWildcard(t *testing.T) {
	client, err := acme.New(acme.Config{Directory: "https://ca.example/dir", DNS: &acme.DNS{}})
	if err != nil {
		t.Fatal(err)
	}
	s := NewIssuer(Config{}, client)
	nodes := map[perigee.NodeID]perigee.NodeState{"i-fra-1": perigee.NodeAlive, "i-wdc-1": perigee.NodeDead}
	shop, eu := routedAt("shop", ""), routedAt("eu", "", "fra")

	for want, functions := range map[string][]*perigee.Function{
		"[*.fn.example]":                 {shop, routedAt("both", "", "fra", "wdc")},
		"[*.fn.example shop.fn.example]": {shop, eu},
		"[eu.fn.example us.fn.example]":  {eu, routedAt("us", "", "wdc")},
		"[*.t.example]":                  {routedAt("all", "*.t.example"), routedAt("one", "a.t.example")},
		"[*.t.example a.t.example]":      {routedAt("all", "*.t.example", "fra"), routedAt("one", "a.t.example")},
	} {
		if got := fmt.Sprint(s.namesNeedingCerts(issuerView(nodes, functions...))); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
