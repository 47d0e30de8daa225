package grouptest

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestPrimaryThatIsTooOldRetiresNoStoreAndRunsNoTrigger(t *testing.T) {
	inWorld(t, nodes{"fra-1"}, func(t *testing.T, w *world) {
		n := w.node("fra-1")
		w.deploy(func(m *perigee.Manifest) { m.State = map[string]perigee.Bucket{"carts": {}} })
		time.Sleep(time.Minute)

		for _, level := range []uint32{feature.Level + 1, feature.Level} {
			w.deploy(func(m *perigee.Manifest) { m.FeatureLevel = level })
			time.Sleep(time.Minute)

			summary, err := n.ReplicaOf(w.View(), chat).Summary()
			w.must(err)
			retired := !summary.Buckets[0].Removed.IsZero()
			triggers := len((&group.LedTracker{Led: n.Led}).Functions(w.View())) > 0
			if want := level == feature.Level; retired != want || triggers != want {
				t.Errorf("level %d: bucket retired %t, triggers run %t", level, retired, triggers)
			}
		}
	})
}

func TestPrimaryThatIsTooOldHandsOver(t *testing.T) {
	for name, others := range map[string]nodes{"standby": {"fra-1"}, "majority": {"fra-1", "par-1"}} {
		t.Run(name, func(t *testing.T) {
			all := append(others, "ams-1")
			inWorld(t, all, func(t *testing.T, w *world) {
				w.awaitMembers(cell0, all[0], all[1:]...)
				w.ChangePeer("ams-1", func(p *perigee.Peer) { p.Manifests = feature.Level + 1 })
				w.deploy(func(m *perigee.Manifest) { m.FeatureLevel = feature.Level + 1 })
				w.awaitMembers(cell0, "ams-1", others...)
			})
		})
	}
}
