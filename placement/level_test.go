package placement_test

import (
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/placement"
)

func TestPlansAndRoutesAvoidANodeWhileItIsTooOld(t *testing.T) {
	w := viewtest.New(perigee.Manifest{Name: "shop", FeatureLevel: feature.Level})
	w.AddNodes(feature.Level, "fra-1", "syd-1")
	fn := w.View().Desired.Functions["shop"]
	for id := range w.View().Observed.Nodes {
		w.ChangePeer(id, func(p *perigee.Peer) { p.Revisions = map[perigee.RevisionID]perigee.Warmth{fn.Live.ID: perigee.Warm} })
	}
	fleet := placement.NewFleet(w.View())

	for _, level := range []uint32{feature.Level - 1, feature.Level} {
		w.ChangePeer("fra-1", func(p *perigee.Peer) { p.Manifests = level })
		fleet = fleet.Next(w.View())
		choices := placement.NewChoices(fn, "fra-1", "", w.View(), func(perigee.NodeID) placement.Fact { return placement.Fact{} }, time.Now())

		planned, routed := slices.Contains(fleet.Plan(fn).Replicas, "fra-1"), choices.Node(0) == "fra-1"
		if want := level == feature.Level; planned != want || routed != want {
			t.Errorf("level %d: planned %t, routed %t", level, planned, routed)
		}
	}
}
