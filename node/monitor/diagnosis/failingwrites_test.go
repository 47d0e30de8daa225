package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestCauseOfFailingWritesStaysWithinResidencyAndScope(t *testing.T) {
	s := Snapshot{View: viewtest.New(perigee.Manifest{Name: "shop", Placement: perigee.Policy{Residency: []string{"eu"}}}).View()}
	s.FailingStores = []group.FailingStore{{StoreName: group.StoreName{Function: "shop"}, Cause: "cannot store alice.jpg"}}

	for node, seesCause := range map[perigee.NodeID]bool{"fra-1": true, "syd-1": false} {
		got := ForNode(s.View, s.failingWriteWarnings(), viewtest.Claims(node))
		if len(got) != 1 || strings.Contains(got[0].Message, "alice") != seesCause {
			t.Errorf("%s sees %+v", node, got)
		}
	}

	status := admin.Status{Health: admin.Health{Problems: s.failingWriteWarnings()}}
	RestrictToScope(&status, func(function string) bool { return function != "shop" })
	if len(status.Problems) > 0 {
		t.Errorf("a key for other functions sees %+v", status.Problems)
	}
}
