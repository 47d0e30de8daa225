package admin

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

func TestPauseIsRefusedWhileANodeWouldIgnoreIt(t *testing.T) {
	for _, state := range []perigee.NodeState{perigee.NodeAlive, perigee.NodeDead} {
		var current, old NodeStatus
		current.ID, current.State, current.Manifests = "fra-1", perigee.NodeAlive, feature.Level
		old.ID, old.State, old.Manifests = "ams-1", state, uint32(feature.Pauses)-1
		p := UserClient{Client: NewClient(answers{"/v1/nodes": []NodeStatus{current, old}}, "test")}

		_, err := p.Pause(t.Context(), "jobs", perigee.TriggerCron, "")
		if err == nil || !strings.Contains(err.Error(), "the earlier release on ams-1 would ignore it") {
			t.Errorf("with an older node that is %s: %v", state, err)
		}
	}
}
