package main

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/kv"
)

func TestNewHardRuleNamesDataOnExcludedNodes(t *testing.T) {
	aside := func(node perigee.NodeID, cell uint16) perigee.KeptStore {
		return perigee.KeptStore{Function: "shop", Cell: cell, Node: node, Role: kv.KeptAside, Copy: "x"}
	}
	s := admin.State{
		Buckets:   []perigee.KeptStore{aside("fra-1", 0), aside("ams-1", 0), aside("wdc-1", 0), {Function: "shop", Node: "wdc-1", Role: kv.KeptCopy}},
		Databases: []perigee.KeptStore{aside("wdc-1", 0)},
		Objects:   []perigee.KeptStore{aside("wdc-1", 2)},
		Primaries: map[string]admin.StatePrimary{"shop": {}},
		Missing:   map[perigee.NodeID]string{"syd-1": "dead", "fra-2": "dead"},
	}
	excluded := excludedNodes([]placement.Verdict{
		{Node: "fra-1", Reason: placement.ReasonPinned, Rule: `pin = ["eu"]`},
		{Node: "fra-2", Reason: placement.ReasonDown},
		{Node: "ams-1", Reason: placement.ReasonNotAllowed, Rule: "[container]: no sandbox service"},
		{Node: "wdc-1", Reason: placement.ReasonNotAllowed, Rule: `pin = ["eu"]`},
		{Node: "syd-1", Reason: placement.ReasonNotAllowed, Rule: `pin = ["eu"]`},
	})
	got := leftoverWarnings("shop", s, excluded)
	want := []string{"syd-1 did not answer", "`perigee state discard shop wdc-1/x`", "`perigee state discard shop@2 wdc-1/x`"}
	for i, text := range want {
		if len(got) != len(want) || !strings.Contains(got[i], text) {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	if !strings.Contains(got[0], "may have the only copy") {
		t.Errorf("the advice to erase a disk omits the risk: %q", got[0])
	}
	if got := leftoverWarnings("site", admin.State{Missing: s.Missing}, excluded); got != nil {
		t.Errorf("a function without data: %q", got)
	}
}
