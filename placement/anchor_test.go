package placement

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestRouteNeedsItsStateBesideItsOtherData(t *testing.T) {
	four, state, fra := queries(4, database), queries(3, OwnState), databaseInFrankfurt()
	for name, tt := range map[string]struct {
		policy  perigee.Policy
		profile *Profile
		want    perigee.Region
	}{
		"database and state": {profile: shopProfile(fra, four, state), want: "fra"},
		"mostly state":       {profile: shopProfile(fra, queries(2, database), queries(9, OwnState)), want: "fra"},
		"forbid":             {perigee.Policy{Forbid: []string{"fra"}}, shopProfile(fra, four, state), "wdc"},
		"callers":            {perigee.Policy{Callers: []perigee.CallerRule{{From: []string{"syd"}, Run: []string{"syd"}}}}, shopProfile(fra, four, state), "syd"},
		"only state":         {profile: shopProfile(fra, state)},
		"only database":      {profile: shopProfile(fra, four)},
		"one query":          {profile: shopProfile(fra, queries(1, database), state)},
		"anycast":            {profile: shopProfile(map[perigee.NodeID]int{"fra-1": 1, "wdc-1": 2, "syd-1": 2}, four, state)},
	} {
		v, fn := shopCluster(t, tt.policy)
		fn.Live.Manifest.State = map[string]perigee.Bucket{"orders": {}}
		for _, primary := range []perigee.NodeID{"fra-1", "wdc-1", "syd-1"} {
			v.Desired.Primaries[fn.Name][0].Node = primary
			var page, checkout perigee.Region
			if anchors := tt.profile.Anchors(fn, v); anchors != nil {
				page, checkout = anchors[0]["syd"], anchors[1]["syd"]
			}
			if page != "" || checkout != tt.want {
				t.Errorf("%s, primary on %s: the anchors are %q and %q, want none and %q", name, primary, page, checkout, tt.want)
			}
		}
	}
}
