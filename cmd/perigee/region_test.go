package main

import (
	"cmp"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestReplacedRegionNamesExcludedFunctions(t *testing.T) {
	function := func(name string, p perigee.Policy) admin.FunctionStatus {
		return admin.FunctionStatus{Function: &perigee.Function{Name: name, Live: &perigee.Revision{}, Placement: &p}}
	}
	functions := []admin.FunctionStatus{
		function("resident", perigee.Policy{Residency: []string{"eu27"}}),
		function("pinned", perigee.Policy{Pin: []string{"eu"}}),
		function("forbidden", perigee.Policy{Forbid: []string{"na"}}),
		function("named", perigee.Policy{Pin: []string{"eu", "fra"}}),
		function("elsewhere", perigee.Policy{Pin: []string{"syd"}}),
		function("soft", perigee.Policy{Prefer: []string{"eu"}}),
	}
	nodes := []admin.NodeStatus{{Peer: perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "fra-1", Region: "fra"}}}}
	for groups, want := range map[string]string{"eu eu27": "", "eu": "resident", "": "resident pinned", "eu eu27 na": "forbidden"} {
		before := perigee.BuiltinRegions()
		after := before.With(perigee.RegionInfo{Code: "fra", Groups: strings.Fields(groups)})
		if got := strings.Join(newlyExcludedFunctions(functions, nodes, before, after), " "); got != want {
			t.Errorf("groups %q: got %q, want %q", groups, got, want)
		}
	}
}

func TestAddedRegionHasGroupsOfItsCountryOrPredecessor(t *testing.T) {
	helsinki := perigee.RegionInfo{City: "Helsinki", Country: "FI", Groups: []string{"eu", "eu27", "cheap"}}
	for name, tt := range map[string]struct {
		old, next perigee.RegionInfo
		want      string
	}{
		"new":               {next: perigee.RegionInfo{Country: "us"}, want: "na us"},
		"new, no country":   {},
		"listed groups":     {next: perigee.RegionInfo{Country: "US", Groups: []string{"west"}}, want: "west"},
		"only a city":       {helsinki, perigee.RegionInfo{City: "Espoo"}, "eu eu27 cheap"},
		"same country":      {helsinki, perigee.RegionInfo{Country: "fi"}, "eu eu27 cheap"},
		"corrected country": {helsinki, perigee.RegionInfo{Country: "US"}, "cheap na us"},
		"cleared groups":    {helsinki, perigee.RegionInfo{Groups: []string{}}, ""},
	} {
		got := completeRegion(tt.next, tt.old, tt.next.Groups != nil)
		if strings.Join(got.Groups, " ") != tt.want || got.Country != cmp.Or(tt.next.Country, tt.old.Country) {
			t.Errorf("%s: got %+v, want the groups %q", name, got, tt.want)
		}
	}
}
