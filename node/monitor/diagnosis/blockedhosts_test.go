package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/routeprofile"
)

func TestBlockedHostIsNamedWithinResidencyAndScope(t *testing.T) {
	const host = "db.example.com:5432"
	s := Snapshot{View: viewOfManifests(resident("shop", "eu"))}
	s.BlockedHosts = []routeprofile.Block{{Function: "shop", Host: host, Nodes: []perigee.NodeID{"ams-1"}, Reaching: "fra-1"}}
	if p := s.blockedHostProblems()[0]; p.Severity != admin.SeverityInfo || !strings.Contains(p.Message, host+" from ams-1") {
		t.Errorf("without a replica there: %+v", p)
	}
	s.View.Observed.Nodes = map[perigee.NodeID]*perigee.Peer{"ams-1": {Row: perigee.Row{Revisions: map[perigee.RevisionID]perigee.Warmth{"live": perigee.Warm}}}}
	if p := s.blockedHostProblems()[0]; p.Severity != admin.SeverityWarning {
		t.Errorf("with a replica there: %+v", p)
	}

	for region, want := range map[perigee.Region]bool{"fra": true, "wdc": false} {
		if p := ForNode(s.View, s.blockedHostProblems(), perigee.NodeClaims{Region: region})[0]; strings.Contains(p.Message, host) != want {
			t.Errorf("a node in %s gets %q", region, p.Message)
		}
	}

	status := admin.Status{Health: admin.Health{Problems: s.blockedHostProblems()}}
	RestrictToScope(&status, func(name string) bool { return name != "shop" })
	if len(status.Problems) > 0 {
		t.Errorf("another team's key gets %+v", status.Problems)
	}
}
