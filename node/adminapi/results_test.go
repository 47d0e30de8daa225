package adminapi

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

func TestRouteResultsStayWithinTheResidency(t *testing.T) {
	shop := &perigee.Function{Name: "shop", Live: &perigee.Revision{}}
	shop.Live.Manifest.Placement = perigee.Policy{Residency: []string{"fra", "lon"}, Forbid: []string{"lon"}}
	d := &perigee.Desired{
		Regions:   perigee.BuiltinRegions(),
		Functions: map[string]*perigee.Function{"shop": shop, "blog": {Name: "blog", Live: &perigee.Revision{}}},
		Revoked:   map[perigee.NodeID]bool{"fra-2": true},
	}
	read := func(string) []placement.RouteResult {
		return []placement.RouteResult{{Route: "GET /orders", Host: "shop.example.com"}}
	}
	for name, c := range map[string]struct {
		peer     perigee.NodeID
		function string
		want     int
	}{
		"inside":               {"fra-1", "shop", 1},
		"inside but forbidden": {"lon-1", "shop", 1},
		"outside":              {"wdc-1", "shop", 0},
		"unknown region":       {"xyz-1", "shop", 0},
		"revoked":              {"fra-2", "shop", 0},
		"no residency":         {"wdc-1", "blog", 1},
		"removed function":     {"fra-1", "old", 0},
	} {
		peer := perigee.NodeClaims{ID: c.peer, Region: perigee.Region(c.peer[:3])}
		if got := resultsFor(peer, d, c.function, read); len(got) != c.want {
			t.Errorf("%s: got %+v, want %d results", name, got, c.want)
		}
	}
}
