package diagnosis

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestStatusWarnsThatOutdatedNodeMayServePrivateFunctionPublicly(t *testing.T) {
	peer := &perigee.Peer{State: perigee.NodeAlive, Row: perigee.Row{Manifests: perigee.SplitLevel}}
	v := &perigee.View{
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{"ams-1": peer}},
		Desired: &perigee.Desired{Functions: map[string]*perigee.Function{
			"shop": {Name: "shop", Live: &perigee.Revision{}},
			"job":  {Name: "job", Live: &perigee.Revision{Manifest: perigee.Manifest{Private: true}}},
		}},
	}
	if got := privateFunctionProblems(v); got != nil {
		t.Errorf("with a current node: got %+v", got)
	}
	peer.Manifests--
	if got := privateFunctionProblems(v); len(got) != 1 || !slices.Equal(got[0].Functions, []string{"job"}) || !strings.Contains(got[0].Message, "ams-1") {
		t.Errorf("with an old node: got %+v, want one problem for job and ams-1", got)
	}
}

func TestStatusNamesOutdatedNodeThatJoinedAfterDeploy(t *testing.T) {
	peer := &perigee.Peer{State: perigee.NodeAlive, Row: perigee.Row{Manifests: 7}}
	peer.ID = "ams-1"
	v := &perigee.View{
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{"ams-1": peer}},
		Desired: &perigee.Desired{Functions: map[string]*perigee.Function{
			"shop": {Name: "shop", Live: &perigee.Revision{}},
			"chat": {Name: "chat", Live: &perigee.Revision{Manifest: perigee.Manifest{Isolation: "single"}}},
		}},
	}
	if got := unsupportedManifestProblems(v); got != nil {
		t.Errorf("with a current node: got %+v", got)
	}
	peer.Manifests--
	if got := unsupportedManifestProblems(v); len(got) != 1 || !slices.Equal(got[0].Functions, []string{"chat"}) || got[0].Subject.Node != "ams-1" {
		t.Errorf("with an old node: got %+v, want one problem for chat and ams-1", got)
	}
}

func TestStatusWarnsThatOutdatedNodeIgnoresPassword(t *testing.T) {
	shop := &perigee.Function{Name: "shop", Live: &perigee.Revision{Manifest: perigee.Manifest{PasswordSecret: "PASSWORD"}}}
	for level, want := range map[uint32]int{0: 0, 9: 1, 10: 0} {
		peer := &perigee.Peer{State: perigee.NodeAlive, Row: perigee.Row{Manifests: level}}
		v := &perigee.View{
			Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{"ams-1": peer}},
			Desired:  &perigee.Desired{Functions: map[string]*perigee.Function{"shop": shop}},
		}
		if got := passwordProblems(v); len(got) != want {
			t.Errorf("level %d: got %+v", level, got)
		}
	}
}

func TestSummaryNamesFunctionThatAnEarlierReleaseOpens(t *testing.T) {
	problem := admin.Problem{Kind: admin.ProblemPrivateUnsupported, Severity: admin.SeverityCritical, Functions: []string{"shop"}}
	if got := admin.NewHealth([]admin.Problem{problem}).Summary; got != "function shop may be open to anyone" {
		t.Errorf("got the summary %q", got)
	}
}
