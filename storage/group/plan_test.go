package group

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestPlanPicksNearestAllowedNodesAsVotersAndLearners(t *testing.T) {
	// A node is written as ID[:FLAG...]. The first one leads, and the policy allows only Europe.
	for _, tt := range []struct {
		name, nodes, survive, preferred, callee, chooser string
		async, single, sockets                           bool
		want                                             string // leader, voters, learners
	}{
		{name: "one node", nodes: "fra-1:member wdc-1", want: "fra-1 [fra-1] []"},
		{name: "two nodes", nodes: "fra-1:member mad-1 wdc-1", want: "fra-1 [fra-1] [mad-1]"},
		{name: "the nearest three", nodes: "fra-1:member mad-1 ams-1 fra-2", want: "fra-1 [ams-1 fra-1 fra-2] []"},
		{name: "survive region", nodes: "fra-1:member mad-1 ams-1 fra-2", survive: "region", want: "fra-1 [ams-1 fra-1 mad-1] []"},
		{name: "survive zone", nodes: "fra-1:member fra-2 fra-3:b ams-1", survive: "zone", want: "fra-1 [ams-1 fra-1 fra-3] []"},
		{name: "async prefers another region", nodes: "fra-1:member fra-2 ams-1 mad-1", async: true, want: "fra-1 [fra-1] [ams-1]"},
		{name: "unsuitable nodes", nodes: "fra-1:member fra-3:full fra-4:dead mad-1", want: "fra-1 [fra-1] [mad-1]"},
		{name: "a reboot changes nothing", nodes: "fra-1:member fra-2:member:silent fra-3:member mad-1", want: "fra-1 [fra-1 fra-2 fra-3] []"},
		{name: "a lost member is replaced", nodes: "fra-1:member fra-2:member:gone fra-3:member mad-1", want: "fra-1 [fra-1 fra-3 mad-1] []"},
		{name: "a lost standby is replaced", nodes: "fra-1:member ams-1:member:gone mad-1", async: true, want: "fra-1 [fra-1] [mad-1]"},
		{name: "a lost member stays without a spare", nodes: "fra-1:member fra-2:member:gone fra-3:member", want: "fra-1 [fra-1 fra-2 fra-3] []"},
		{name: "equal nodes do not displace members", nodes: "fra-1:member fra-2 fra-3 fra-4:member fra-5:member", want: "fra-1 [fra-1 fra-4 fra-5] []"},
		{name: "the preferred node is down", nodes: "ams-1:member fra-1:member:silent par-1:member", preferred: "fra-1", want: "ams-1 [ams-1 fra-1 par-1] []"},
		{name: "the preferred node is back", nodes: "ams-1:member fra-1:member", preferred: "fra-1", want: "fra-1 [fra-1] [ams-1]"},
		{name: "open sockets keep the leader", nodes: "ams-1:member fra-1:member", preferred: "fra-1", sockets: true, want: "ams-1 [ams-1] [fra-1]"},
		{name: "the preferred node is loading", nodes: "ams-1:member:warm fra-1:member", preferred: "fra-1", single: true, want: "ams-1 [ams-1] [fra-1]"},
		{name: "the preferred node has loaded", nodes: "ams-1:member:warm fra-1:member:warm", preferred: "fra-1", single: true, want: "fra-1 [fra-1] [ams-1]"},
		{name: "a caller rule binds a single instance", nodes: "fra-1:member fra-2 par-1 mad-1", single: true, want: "fra-1 [fra-1 fra-2 mad-1] []"},
		{name: "a caller rule does not bind other state", nodes: "fra-1:member fra-2 par-1 mad-1", want: "fra-1 [fra-1 fra-2 par-1] []"},
		{name: "a single instance goes where its callee resides", nodes: "fra-1:member mad-1:member", preferred: "fra-1", single: true, sockets: true, callee: "mad", want: "mad-1 [mad-1] [fra-1]"},
		{name: "an operator overrules a callee", nodes: "fra-1:member mad-1:member", preferred: "fra-1", chooser: store.ChosenByOperator, single: true, callee: "mad", want: "fra-1 [fra-1] [mad-1]"},
		{name: "a callee does not bind other state", nodes: "fra-1:member mad-1:member", callee: "mad", want: "fra-1 [fra-1] [mad-1]"},
		{name: "a single instance on V8 needs workerd", nodes: "fra-1:member mad-1:member:workerd", preferred: "fra-1", single: true, sockets: true, want: "mad-1 [mad-1] [fra-1]"},
		{name: "its voters have workerd if possible", nodes: "fra-1:member:workerd fra-2 fra-3 mad-1:workerd", single: true, want: "fra-1 [fra-1 fra-2 mad-1] []"},
		{name: "a forbidden leader", nodes: "wdc-1:member mad-1:member", want: "mad-1 [mad-1] []"},
		{name: "a leader that is too old only hands over", nodes: "fra-1:member ams-1:member mad-1:member:later fra-2:later", want: "mad-1 [ams-1 fra-1 mad-1] []"},
		{name: "a leader that is too old adds no member", nodes: "fra-1:member fra-2:later", want: " [] []"},
		{name: "a node that is too old does not get the lead back", nodes: "ams-1:member:current fra-1:member", preferred: "fra-1", want: "ams-1 [ams-1] [fra-1]"},
		{name: "nowhere to go", nodes: "wdc-1:member", want: " [] []"},
	} {
		policy := perigee.Policy{Residency: []string{"eu"}, Survive: tt.survive, Callers: []perigee.CallerRule{{From: []string{"syd"}, Run: []string{"fra", "ams", "mad"}}}}
		live := &perigee.Revision{ID: "live"}
		if tt.single {
			live.Manifest.Isolation = "single"
		}
		p := memberPlanner{key: Main(function), now: time.Now(), asyncReplication: tt.async, leaderStays: tt.sockets, status: replica.Status{Settings: store.Settings{Primary: tt.preferred, Chooser: tt.chooser}}, view: &perigee.View{
			Desired:  &perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{function: {Placement: &policy, Live: live}}},
			Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
		}}
		for i, node := range strings.Fields(tt.nodes) {
			flags := strings.Split(node, ":")
			has := func(flag string) bool { return slices.Contains(flags, flag) }
			peer := &perigee.Peer{NodeClaims: claims(perigee.NodeID(flags[0])), State: perigee.NodeAlive, Row: perigee.Row{Full: has("full"), Version: "x", Manifests: uint32(feature.Base)}}
			m := replica.Member{Node: peer.ID, Voter: true}
			switch {
			case has("b"):
				peer.Zone = "b"
			case has("warm"):
				peer.Revisions = map[perigee.RevisionID]perigee.Warmth{live.ID: perigee.Warm}
			case has("workerd"):
				peer.Containers.Workerd, live.Manifest.Runtime = "1", "v8"
			case has("current"):
				peer.Manifests, live.Manifest.FeatureLevel = feature.Level, feature.Level
			case has("later"):
				peer.Manifests, live.Manifest.FeatureLevel = feature.Level+1, feature.Level+1
			case has("dead"):
				peer.State = perigee.NodeDead
			case has("silent"):
				m.SilentSince = p.now.Add(-unreachableMemberTimeout / 2)
			case has("gone"):
				m.SilentSince = p.now.Add(-2 * unreachableMemberTimeout)
			}
			if p.view.Observed.Nodes[peer.ID] = peer; has("member") {
				p.status.Members = append(p.status.Members, m)
			}
			if i == 0 {
				p.self = peer.NodeClaims
			}
		}
		if tt.callee != "" {
			live.Manifest.Outbound = []string{"fn:auth"}
			p.view.Desired.Functions["auth"] = &perigee.Function{Name: "auth", Live: &perigee.Revision{}, Placement: &perigee.Policy{Residency: []string{tt.callee}}}
		}
		target := p.targetMembership()
		if got := fmt.Sprintf("%s %v %v", target.Leader, slices.Sorted(slices.Values(target.Voters)), target.Learners); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}
