package main

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestCustomHostTakesOneRecordWithGeoDNS(t *testing.T) {
	nodes := make([]admin.NodeStatus, 1)
	nodes[0].Addr, nodes[0].HTTPS, nodes[0].State = netip.MustParseAddrPort("203.0.113.7:7443"), ":443", perigee.NodeAlive
	nodes[0].Zones = map[string]uint32{"fn.example.com": 0}

	const target = "shop.fn.example.com"
	for host, want := range map[string]string{
		"www.example.com": "CNAME  " + target,
		"*.example.com":   "CNAME  " + target,
		"example.com":     "ALIAS  " + target,
		"example.co.uk":   "ALIAS  " + target,
		target:            "NS records",
	} {
		if got := adviseOnRecords(host, target, nil, nodes); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", host, got, want)
		}
	}
}
