package main

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/node/admin"
)

// delegatedTo resolves a zone's only name server to this address, or to none if it is empty.
type delegatedTo string

func (delegatedTo) LookupNS(context.Context, string) ([]*net.NS, error) {
	return []*net.NS{{Host: "ns1.example.com."}}, nil
}

func (d delegatedTo) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	if d == "" {
		return nil, &net.DNSError{IsNotFound: true}
	}
	return []netip.Addr{netip.MustParseAddr(string(d))}, nil
}

func TestStatusReportsNameServerWithWrongAddressRecord(t *testing.T) {
	nodes := make([]admin.NodeStatus, 1)
	nodes[0].DNS, nodes[0].Zones = "192.0.2.1:53", map[string]uint32{"fn.example.com": 0}
	if got := delegationProblems(t.Context(), delegatedTo("192.0.2.1"), nodes); len(got) > 0 {
		t.Errorf("a correct record: %v", got)
	}

	for resolver, want := range map[delegatedTo]string{"": "does not exist", "192.0.2.9": "resolves to 192.0.2.9"} {
		if got := delegationProblems(t.Context(), resolver, nodes); len(got) != 1 || !strings.Contains(got[0].Message, want) {
			t.Errorf("got %v, want %q", got, want)
		}
	}
}
