package egress

import (
	"net/netip"
	"testing"
)

func TestDomainCheckReachesOnlyThePublicGatewayPortsOfTheCluster(t *testing.T) {
	e := &Egress{cfg: Config{Guard: Guard{IsClusterEndpoint: func(netip.AddrPort) bool { return true }}}}
	for address, want := range map[string]bool{
		"[2600::7]:443":  true,
		"[2600::7]:80":   true,
		"[2600::7]:7443": false,
		"127.0.0.1:443":  false,
		"10.0.0.7:80":    false,
	} {
		if err := e.CheckAddress(netip.MustParseAddrPort(address)); (err == nil) != want {
			t.Errorf("%s: %v", address, err)
		}
	}
	if e.cfg.Guard.Check(netip.MustParseAddrPort("[2600::7]:443")) == nil {
		t.Error("functions may reach the gateway too")
	}
}
