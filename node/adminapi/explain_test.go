package adminapi

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestExplainCommandAssumesClientUsesNearestLiveGateway(t *testing.T) {
	v := &perigee.View{Desired: &perigee.Desired{Regions: perigee.BuiltinRegions()}}
	for state, want := range map[perigee.NodeState]perigee.NodeID{perigee.NodeAlive: "wdc-1", perigee.NodeSuspect: "fra-1", perigee.NodeDead: "fra-1"} {
		v.Observed = &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}
		for region, state := range map[perigee.Region]perigee.NodeState{"wdc": state, "fra": perigee.NodeAlive, "syd": perigee.NodeAlive} {
			p := &perigee.Peer{}
			p.ID, p.Region, p.State = perigee.NodeID(region)+"-1", region, state
			v.Observed.Nodes[p.ID] = p
		}
		if got, _ := respondingGateway(v, "wdc"); got != want {
			t.Errorf("wdc-1 is %v: the gateway is %s, want %s", state, got, want)
		}
	}
}
