package main

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/node/admin"
)

// delegatedTo has the address of each name server of a zone, or "" if its name does not exist.
type delegatedTo map[string]string

func (d delegatedTo) Delegation(context.Context, string) ([]string, error) {
	return slices.Sorted(maps.Keys(d)), nil
}

func (d delegatedTo) Lookup(_ context.Context, name string) (freshdns.Answer, error) {
	if d[name] == "" {
		return freshdns.Answer{}, nil
	}
	return freshdns.Answer{Addrs: []netip.Addr{netip.MustParseAddr(d[name])}}, nil
}

func twoNameServers() []admin.NodeStatus {
	nodes := make([]admin.NodeStatus, 2)
	nodes[0].ID, nodes[0].DNS = "fra-1", "192.0.2.1:53"
	nodes[1].ID, nodes[1].DNS = "wdc-1", "192.0.2.2:53"
	for i := range nodes {
		nodes[i].State, nodes[i].Zones = perigee.NodeAlive, map[string]uint32{"fn.example.com": 0}
	}
	return nodes
}

func TestStatusReportsWrongDelegation(t *testing.T) {
	nodes := twoNameServers()
	if got := delegationProblems(t.Context(), delegatedTo{"ns1": "192.0.2.1", "ns2": "192.0.2.2"}, nodes); len(got) > 0 {
		t.Errorf("correct records: %v", got)
	}

	for want, resolver := range map[string]delegatedTo{
		"is not delegated":      {},
		"only to ns1":           {"ns1": "192.0.2.1"},
		"does not exist":        {"ns1": "192.0.2.1", "ns2": ""},
		"resolves to 192.0.2.9": {"ns1": "192.0.2.1", "ns2": "192.0.2.9"},
	} {
		if got := delegationProblems(t.Context(), resolver, nodes); len(got) != 1 || !strings.Contains(got[0].Message, want) {
			t.Errorf("got %v, want %q", got, want)
		}
	}
}

func TestRemovalOfNameServerWarns(t *testing.T) {
	nodes := twoNameServers()
	for state, want := range map[perigee.NodeState]string{perigee.NodeAlive: "keep asking fra-1", perigee.NodeDead: "will not resolve"} {
		nodes[1].State = state
		if got := nameServerRemovalWarnings("fra-1", nodes); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
