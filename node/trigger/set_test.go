package trigger

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

func revision(id perigee.RevisionID, on ...perigee.Trigger) *perigee.Revision {
	return &perigee.Revision{ID: id, Manifest: perigee.Manifest{On: on}}
}

func viewWith(state perigee.NodeState, id perigee.RevisionID, canary perigee.Canary) *perigee.View {
	p := &perigee.Peer{State: state, Row: perigee.Row{Canaries: map[perigee.RevisionID]perigee.Canary{id: canary}}}
	return &perigee.View{Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{"a": p}}}
}

func TestRolloutStageDecidesWhichRevisionsTriggersAreActive(t *testing.T) {
	same := perigee.Trigger{Queue: "same"}
	fn := &perigee.Function{
		Live: revision("new", same, perigee.Trigger{Queue: "moved", Path: "/b"}, perigee.Trigger{Queue: "added"}),
		Kept: []*perigee.Revision{revision("old", same, perigee.Trigger{Queue: "moved", Path: "/a"}, perigee.Trigger{Queue: "removed"})},
	}
	names := func(list []Trigger) string {
		var out []string
		for _, t := range list {
			out = append(out, t.Queue+t.Path)
		}
		return strings.Join(out, " ")
	}
	const before, after = "same moved/a removed", "same moved/b added"
	for _, c := range []struct {
		stage            placement.Stage
		canary           perigee.NodeState
		active, declared string
	}{
		{placement.StageOne, perigee.NodeAlive, "same", before + " moved/b added"},
		{placement.StageOne, perigee.NodeDead, before, before},
		{placement.StageStopped, perigee.NodeAlive, before, before},
		{placement.StageRegion, perigee.NodeAlive, after, after},
		{placement.StageAll, perigee.NodeAlive, after, after},
	} {
		s := ForFunction(viewWith(c.canary, "new", perigee.Trying), fn, func(*perigee.View, *perigee.Function) *placement.Rollout {
			return &placement.Rollout{Stage: c.stage, Live: "new", Before: "old", Canary: "a"}
		})
		if active, declared := names(s.Active()), names(s.Declared()); active != c.active || declared != c.declared {
			t.Errorf("%+v: active %q, declared %q", c, active, declared)
		}
	}
}

func TestTriggerIsActiveSinceDeployThatLastAddedIt(t *testing.T) {
	nightly := perigee.Trigger{Cron: "0 3 * * *"}
	with, without, broken := revision("with", nightly), revision("without"), revision("broken")
	for name, c := range map[string]struct {
		timeline []*perigee.Revision // newest first
		index    int
		added    bool
	}{
		"redeployed":            {[]*perigee.Revision{with, revision("older", nightly)}, 1, false},
		"rolled back":           {[]*perigee.Revision{with, without, with}, 0, true},
		"placed after rollback": {[]*perigee.Revision{with, with, without, with}, 1, true},
		"function removed":      {[]*perigee.Revision{with, nil}, 0, true},
		"after failed rollout":  {[]*perigee.Revision{with, broken, with}, 2, false},
	} {
		fn := &perigee.Function{Live: with}
		for i, rev := range c.timeline {
			fn.Timeline = append(fn.Timeline, perigee.Deployment{Revision: rev, At: time.Unix(int64(100-i), 0)})
		}
		since, added := ForFunction(viewWith(perigee.NodeAlive, "broken", perigee.CanaryFailed), fn, nil).DeployedSince(FromManifest(&with.Manifest)[0])
		if !since.Equal(fn.Timeline[c.index].At) || added != c.added {
			t.Errorf("%s: since %d, added %v", name, since.Unix(), added)
		}
	}
}

func TestOldWebhookPathMapsToNewPathWithSameProviderAndSecret(t *testing.T) {
	hook := func(secret, path string) perigee.Trigger {
		return perigee.Trigger{Webhook: "github", Secret: secret, Path: path}
	}
	old := &perigee.Manifest{On: []perigee.Trigger{hook("S", "/old"), hook("S", "/sibling")}}
	for _, c := range []struct {
		on   []perigee.Trigger
		want string
	}{
		{[]perigee.Trigger{hook("S", "/sibling"), hook("S", "/new")}, "/new"},
		{[]perigee.Trigger{hook("S", "/sibling")}, ""},
		{[]perigee.Trigger{hook("OTHER", "/new")}, ""},
		{[]perigee.Trigger{hook("S", "/a"), hook("S", "/b")}, ""},
	} {
		if got, _ := FindRenamedWebhook(FromManifest(&perigee.Manifest{On: c.on}), EncodeWebhookIdentity(old, &old.On[0])); got.Path != c.want {
			t.Errorf("%v: got %q, want %q", c.on, got.Path, c.want)
		}
	}
}
