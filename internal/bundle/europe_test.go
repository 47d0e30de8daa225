package bundle

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestClusterKeepsItsOwnGroupEurope(t *testing.T) {
	builtin := perigee.BuiltinRegions()
	own := builtin.With(perigee.RegionInfo{Code: "hel", Groups: []string{"europe"}})
	for regions, want := range map[*perigee.Regions]string{nil: "eu", builtin: "eu", own: "europe"} {
		p := perigee.Policy{Residency: []string{"europe"}, Callers: []perigee.CallerRule{{Run: []string{"fra", "europe"}}}}
		if ResolvePolicy(&p, regions) || p.Residency[0] != want || !slices.Equal(p.Callers[0].Run, []string{"fra", want}) {
			t.Errorf("got %+v, want %s", p, want)
		}
	}
}
