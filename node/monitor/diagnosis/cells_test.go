package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// withCell returns a survey with cell 0 of shop on a, b and c in Washington, and a further cell on nodes in Frankfurt.
func withCell(cell perigee.Cell, ids ...perigee.NodeID) *StateSurvey {
	s, key := threeReplicas("shop"), group.Key{Function: "shop", Cell: cell.Number}
	for _, p := range s.View.Observed.Nodes {
		p.Region = "wdc"
	}
	s.View.Desired.Primaries["shop"][0].Cells = &perigee.CellRegistry{Cells: []perigee.Cell{cell}}
	s.View.Desired.CellPrimaries = map[perigee.CellKey][]*perigee.Primary{perigee.CellKey(key): {{Node: ids[0], Number: 1 << 50}}}
	var members []perigee.Replica
	for _, id := range ids {
		members = append(members, perigee.Replica{Node: id, Voter: true, Current: true})
	}
	for i, id := range ids {
		s.View.Observed.Nodes[id] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id, Region: "fra"}, State: perigee.NodeAlive}
		r := group.LocalReplica{Group: 1, Term: 1, Members: members, Leader: ids[0]}
		if i == 0 {
			r.Replication = &perigee.Replication{Primary: id, Replicas: members}
		}
		s.Reports[id] = group.Report{Cells: map[string]group.LocalReplica{key.String(): r}}
	}
	return s
}

func TestOutageOfACellNamesTenants(t *testing.T) {
	s := withCell(perigee.Cell{Number: 1}, "x", "y", "z")
	s.View.Desired.Functions["shop"].Live.Manifest.SQL = map[string]perigee.Database{"tenants": {Many: true}}
	s.kill("x", "y")
	if got := s.warnings(time.Now()); len(got) != 1 || !strings.Contains(got[0].Message, "calls to the tenants in this cell fail") {
		t.Errorf("got %+v", got)
	}
}

func TestOutageOfACellNamesTheCallsThatFail(t *testing.T) {
	plain, directory := perigee.Cell{Number: 1}, perigee.Cell{Number: 1001, Directory: true}
	for _, tt := range []struct {
		cell perigee.Cell
		dead []perigee.NodeID
		want string
	}{
		{plain, []perigee.NodeID{"x", "y"}, "`perigee state promote shop`, which can lose the last writes; meanwhile, calls to the Durable Objects in this cell fail"},
		{plain, []perigee.NodeID{"a", "b"}, "to new names fail, while those in other cells keep working"},
		{directory, []perigee.NodeID{"x", "y"}, `the directory of the jurisdiction "eu"`},
		{directory, []perigee.NodeID{"x", "y", "z"}, "no allowed node in eu27 is up"},
	} {
		s := withCell(tt.cell, "x", "y", "z")
		if got := append(s.warnings(time.Now()), s.jurisdictionHints()...); len(got) > 0 {
			t.Fatalf("a healthy cluster has %v", got)
		}
		s.kill(tt.dead...)
		got := s.warnings(time.Now())
		if len(got) != 1 || got[0].Kind != admin.ProblemStateUnavailable || !slices.Equal(got[0].Functions, []string{"shop"}) || !strings.Contains(got[0].Message, tt.want) {
			t.Errorf("cell %d without %v: got %+v, want %q", tt.cell.Number, tt.dead, got, tt.want)
		}
	}
}

func TestCellThatOtherNodesKnowToBeRetiredIsNotLost(t *testing.T) {
	s := withCell(perigee.Cell{Number: 1}, "x", "y", "z")
	current := group.IDOf(group.KeyNamed("shop@1").LatestPrimary(s.View))

	// The retirement of an earlier group says nothing about the one that has taken its number.
	for closed, isLost := range map[uint64]bool{current: false, current - 1: true} {
		s.Reports["x"] = group.Report{RetiredCells: map[string]uint64{"shop@1": closed}}
		s.Reports["y"] = s.Reports["x"]
		if got := s.warnings(time.Now()); (len(got) > 0) != isLost {
			t.Errorf("group %d of %d has closed: got %+v", closed, current, got)
		}
	}
}

func TestTroubleOfACellAdvisesPromotingItsFunction(t *testing.T) {
	s := withCell(perigee.Cell{Number: 1}, "x", "y", "z")
	s.kill("x", "y")
	if got := s.Primary("shop@1").Trouble; !strings.Contains(got, "`perigee state promote shop`") {
		t.Errorf("got %q", got)
	}
}

func TestCellThatAwaitsItsRestoreIsUnavailable(t *testing.T) {
	s := withCell(perigee.Cell{Number: 1}, "x")
	s.View.Desired.CellPrimaries = nil
	snapshot := Snapshot{View: s.View}
	snapshot.PendingRestores = []admin.RestoreNeed{{Function: "shop@1", Node: "x", State: true}}
	got := append(s.warnings(time.Now()), snapshot.pendingCellProblems()...)
	if len(got) != 1 || !strings.Contains(got[0].Message, "restore of shop@1 is pending") {
		t.Errorf("got %+v", got)
	}
}

func TestJurisdictionWithFewNodesIsReported(t *testing.T) {
	got := withCell(perigee.Cell{Number: 1001, Directory: true}, "x").jurisdictionHints()
	if len(got) != 1 || !strings.Contains(got[0].Message, "only 1 of the 3 nodes") {
		t.Errorf("got %+v", got)
	}
}

func TestAdviceForManyCellsNamesTheirFunctionUnlessItDeletes(t *testing.T) {
	s := withCell(perigee.Cell{Number: 1}, "x", "y", "z")
	d := s.View.Desired
	for number := uint16(2); number <= 4; number++ {
		key := group.Key{Function: "shop", Cell: number}
		d.Primaries["shop"][0].Cells = d.Primaries["shop"][0].Cells.With(perigee.Cell{Number: number})
		d.CellPrimaries[perigee.CellKey(key)] = d.CellPrimaries[perigee.CellKey{Function: "shop", Cell: 1}]
		for _, id := range []perigee.NodeID{"x", "y", "z"} {
			s.Reports[id].Cells[key.String()] = s.Reports[id].Cells["shop@1"]
		}
	}
	s.kill("x", "y")
	if got := messages(s.warnings(time.Now())); len(got) != 1 || !strings.Contains(got[0], "`perigee state promote shop`") {
		t.Errorf("without a majority: %q", got)
	}
	s.kill("z")
	d.Revoked = map[perigee.NodeID]bool{"x": true, "y": true, "z": true}
	if got := messages(s.warnings(time.Now())); len(got) != 4 || !strings.Contains(got[3], "`perigee state reset shop@4`") {
		t.Errorf("without a copy: %q", got)
	}
}

func TestRegionLossHintNamesTheObjectsAndARemedyThatEndsIt(t *testing.T) {
	v := withCell(perigee.Cell{Number: 1}, "x", "y").View
	fn := v.Desired.Functions["shop"]
	expect := func(want string) {
		t.Helper()
		if got := strings.Join(messages(RegionLossHints(v, fn)), ""); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	expect("")
	fn.Live.Manifest.Objects, fn.Live.Manifest.ObjectPlacement = map[string]perigee.ObjectClass{"Cart": {}}, perigee.ObjectsNearUsers
	expect("region fra or wdc would cut all callers off from the Durable Objects of shop that live there (Cart):\n- ")
	expect("a third region")
	v.Observed.Nodes["y"].Region = "ams"
	expect("region wdc would")
	expect("to prevent that, run `perigee placement set shop --survive region`")
	fn.Placement = &perigee.Policy{Survive: perigee.SurviveRegion}
	expect("")
}
