package deploy

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
)

func TestPrimaryOfObjectsMustServeAllCallers(t *testing.T) {
	v := &perigee.View{Desired: perigee.NewDesired(perigee.Desired{Regions: perigee.BuiltinRegions()}), Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}}
	for _, region := range []perigee.Region{"fra", "par", "wdc"} {
		p := &perigee.Peer{State: perigee.NodeAlive}
		p.ID, p.Region = perigee.NodeID(region), region
		v.Observed.Nodes[p.ID] = p
	}
	fn := &perigee.Function{Name: "chat", Live: &perigee.Revision{}}
	m := &fn.Live.Manifest
	m.Placement.Callers = []perigee.CallerRule{{From: []string{"fra"}, Run: []string{"fra", "par"}}, {From: []string{"wdc"}, Run: []string{"wdc"}}}
	m.Objects = map[string]perigee.ObjectClass{"Room": {Function: "other"}}
	if err := checkPrimaryServesAllCallers(v, fn); err != nil {
		t.Errorf("with another function's class: %v", err)
	}
	m.Objects["Room"] = perigee.ObjectClass{}
	if err := checkPrimaryServesAllCallers(v, fn); err == nil || !strings.Contains(err.Error(), "with Durable Objects") {
		t.Errorf("with rules that exclude each other: %v", err)
	}

	m.Placement.Callers[1].Run = []string{"wdc", "par"}
	if err := checkPrimaryServesAllCallers(v, fn); err != nil {
		t.Error(err)
	}
	if got := nodesForNewPrimary(v, fn, []perigee.NodeID{"fra", "wdc"}); !slices.Equal(got, []perigee.NodeID{"par"}) {
		t.Errorf("the first upload goes to %v", got)
	}
}

func TestCanaryRunsWhereObjectsAreInUse(t *testing.T) {
	m := perigee.Manifest{Name: "chat", Objects: map[string]perigee.ObjectClass{"Room": {}}}
	view := viewtest.New(m)
	view.AddNodes(feature.Level, "fra", "syd")
	view.Claim("chat", &perigee.Primary{Node: "fra", Number: 1 << 44})
	view.AddCell("chat", perigee.Cell{Number: 1, Anchor: "syd"})
	next := &perigee.Function{Name: "chat", Live: &perigee.Revision{ID: "next", Manifest: m}}
	for _, id := range []perigee.NodeID{"syd", "fra"} {
		view.ChangePeer(id, func(p *perigee.Peer) { p.Objects = map[string]perigee.ObjectFlags{"chat": perigee.ObjectsActive} })
		if got := primaryForCanary(view.View(), next); got != id {
			t.Errorf("the canary is %s, want %s", got, id)
		}
	}
}

func TestOnlyRecordsThatGiveARevisionClientsAreChecked(t *testing.T) {
	live, candidate, other := perigee.Digest{1}, perigee.Digest{2}, perigee.Digest{3}
	split := func(revision perigee.Digest, percent float64, regions ...string) *record.Split {
		return &record.Split{Revision: revision, Settings: perigee.SplitSettings{Percent: percent, Regions: regions}}
	}
	fn := &perigee.Function{
		Live:  &perigee.Revision{ID: record.RevisionID(live)},
		Split: &perigee.Split{Record: candidate, SplitSettings: split(candidate, 10, "fra", "ams").Settings},
	}

	type digests = []perigee.Digest
	for name, tt := range map[string]struct {
		ptr  record.Pointer
		want digests
	}{
		"the split ends":    {record.Pointer{Revision: live}, nil},
		"a smaller split":   {record.Pointer{Revision: live, Split: split(candidate, 5, "fra")}, nil},
		"a larger share":    {record.Pointer{Revision: live, Split: split(candidate, 20, "fra")}, digests{candidate}},
		"another region":    {record.Pointer{Revision: live, Split: split(candidate, 10, "wdc")}, digests{candidate}},
		"all regions":       {record.Pointer{Revision: live, Split: split(candidate, 10)}, digests{candidate}},
		"another candidate": {record.Pointer{Revision: live, Split: split(other, 5, "fra")}, digests{other}},
		"a promotion":       {record.Pointer{Revision: candidate}, digests{candidate}},
		"another placement": {record.Pointer{Revision: live, Placement: &perigee.Policy{Residency: []string{"fra"}}}, digests{live}},
	} {
		if got := gainingClients(fn, &tt.ptr); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
	if got := gainingClients(nil, &record.Pointer{Revision: live}); !slices.Equal(got, digests{live}) {
		t.Errorf("a removed function: got %v", got)
	}
}
