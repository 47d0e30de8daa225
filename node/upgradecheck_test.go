package node

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
)

func TestOnlyRevisionsThatMayServeCloseTheWayBack(t *testing.T) {
	old := &perigee.Revision{ID: "old", Manifest: perigee.Manifest{Compatibility: "0.7", PasswordSecret: "PASSWORD"}}
	raised := &perigee.Revision{ID: "raised", Manifest: perigee.Manifest{Compatibility: "0.8"}}
	lowered := perigee.Function{Live: old, Kept: []*perigee.Revision{raised}}
	level := refusingLevel([]byte("perigee: --min-level is 11, but this release has the feature level 10\n"))

	for _, c := range []struct {
		fn      perigee.Function
		rollout *placement.Rollout
		want    string
	}{
		{fn: perigee.Function{Live: old}},
		{fn: lowered},
		{fn: perigee.Function{Live: old, Pauses: []perigee.Pause{{Kind: perigee.TriggerCron, Resumed: true}}}},
		{
			fn:   perigee.Function{Live: old, Pauses: []perigee.Pause{{Kind: perigee.TriggerCron}}},
			want: "function shop has a pause of all schedules",
		},
		{fn: perigee.Function{Live: raised}, want: `function shop uses compatibility = "0.8"`},
		{
			fn:   perigee.Function{Live: old, Split: &perigee.Split{Candidate: raised}},
			want: `the candidate in the traffic split of shop uses compatibility = "0.8"`,
		},
		{
			fn:      lowered,
			rollout: &placement.Rollout{Before: raised.ID},
			want:    `revision raised, the fallback in the unfinished rollout of shop, uses compatibility = "0.8"`,
		},
	} {
		c.fn.Name = "shop"
		needs := functionNeeds(&c.fn, c.rollout)
		if got := describeUnmet(needs, level); got != c.want || (minimumLevel(needs) > level) != (c.want != "") {
			t.Errorf("level %d because of %q, want %q", minimumLevel(needs), got, c.want)
		}
	}
}

func TestRefusalAdvisesChangesOnlyIfTheyOpenTheWayBack(t *testing.T) {
	needs := []levelNeed{
		{level: 12, reason: "a new key"},
		{level: 11, reason: "deleted replicas", permanent: true},
	}
	for level, want := range map[uint32]string{
		10: "deleted replicas: this cannot be undone",
		11: "a new key: change or remove these first",
	} {
		if got := explainRefusal(needs, level); !strings.HasPrefix(got, want) {
			t.Errorf("level %d: got %q, want the prefix %q", level, got, want)
		}
	}
}

func TestNodeThatIsTooOldCanReloadItself(t *testing.T) {
	fn := &perigee.Function{Live: &perigee.Revision{Manifest: perigee.Manifest{FeatureLevel: feature.Level + 1}}}
	if got := minimumLevel(functionNeeds(fn, nil)); got != feature.Level {
		t.Errorf("it asks for level %d", got)
	}
}
