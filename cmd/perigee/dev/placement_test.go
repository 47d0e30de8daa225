package dev

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestLocalClusterFitsPlacementRules(t *testing.T) {
	list := strings.Fields
	nodes := []perigee.NodeClaims{{ID: "fra-1", Region: "fra"}}
	for _, tt := range []struct {
		policy           perigee.Policy
		regions, foreign string
	}{
		{perigee.Policy{}, "fra", ""},
		{perigee.Policy{Pin: list("fra ams")}, "fra ams", ""},
		{perigee.Policy{Residency: list("eu27")}, "fra", ""},
		{perigee.Policy{Residency: list("eu27"), Forbid: list("fra")}, "fra ams", ""},
		{perigee.Policy{Residency: list("eu27"), Survive: perigee.SurviveRegion}, "fra ams", ""},
		{perigee.Policy{Warm: map[string]int{"nrt": 1, "syd": 0}}, "fra nrt", ""},
		{perigee.Policy{Callers: []perigee.CallerRule{{From: list("eu"), Run: list("lon")}}}, "fra lon", ""},
		{perigee.Policy{Pin: list("node:fra-1"), Forbid: list("label:disk=slow")}, "fra", ""},
		{perigee.Policy{Pin: list("hel"), Residency: list("eu27")}, "fra", "hel"},
		{perigee.Policy{Prefer: list("hel")}, "fra", "hel"},
		{perigee.Policy{Pin: list("fra label:gpu=yes")}, "fra", "label:gpu=yes"},
		{perigee.Policy{Residency: list("node:office")}, "fra", "node:office"},
	} {
		if got := strings.Join(withRequiredRegions(list("fra"), &tt.policy), " "); got != tt.regions {
			t.Errorf("%+v: got the regions %q, want %q", tt.policy, got, tt.regions)
		}
		if got := foreignPlace(&tt.policy, nodes, perigee.BuiltinRegions()); got != tt.foreign {
			t.Errorf("%+v: got the foreign place %q, want %q", tt.policy, got, tt.foreign)
		}
	}
}
