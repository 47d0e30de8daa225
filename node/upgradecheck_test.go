package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
)

func TestOnlyRevisionsThatMayServeCloseTheWayBack(t *testing.T) {
	old := &perigee.Revision{ID: "old", Manifest: perigee.Manifest{FeatureLevel: uint32(feature.Base)}}
	raised := &perigee.Revision{ID: "raised", Manifest: perigee.Manifest{FeatureLevel: feature.Level}}
	lowered := perigee.Function{Live: old, Kept: []*perigee.Revision{raised}}
	key := fmt.Sprint("feature_level = ", feature.Level)

	for _, c := range []struct {
		fn      perigee.Function
		rollout *placement.Rollout
		want    string
	}{
		{fn: perigee.Function{Live: old}},
		{fn: lowered},
		{fn: perigee.Function{Live: raised}, want: `function shop uses ` + key},
		{
			fn:   perigee.Function{Live: old, Split: &perigee.Split{Candidate: raised}},
			want: `the candidate in the traffic split of shop uses ` + key,
		},
		{
			fn:      lowered,
			rollout: &placement.Rollout{Before: raised.ID},
			want:    `revision raised, the fallback in the unfinished rollout of shop, uses ` + key,
		},
	} {
		c.fn.Name = "shop"
		needs := functionNeeds(&c.fn, c.rollout)
		level := uint32(feature.Base)
		if c.want != "" {
			level = feature.Level
		}
		if got := describeNeeds(needs); got != c.want || minimumLevel(needs) != level {
			t.Errorf("level %d because of %q, want %q", minimumLevel(needs), got, c.want)
		}
	}
}

func TestRefusalAdvisesChangesOnlyIfTheyOpenTheWayBack(t *testing.T) {
	needs := []string{"a new key"}
	previous := refusingLevel(fmt.Appendf(nil, "perigee: --min-level is %d, but this release has the feature level %d\n", feature.Level, feature.Base))

	for want, got := range map[string]string{
		"a new key: change or remove these first": explainRefusal(needs, previous),
		"a node can go back only to release 0.10": explainRefusal(needs, previous-1),
	} {
		if !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want the prefix %q", got, want)
		}
	}
}

func TestNodeThatIsTooOldCanReloadItself(t *testing.T) {
	fn := &perigee.Function{Live: &perigee.Revision{Manifest: perigee.Manifest{FeatureLevel: feature.Level + 1}}}
	if got := minimumLevel(functionNeeds(fn, nil)); got != feature.Level {
		t.Errorf("it asks for level %d", got)
	}
}
