package locality

import (
	"strconv"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
)

// chooser returns a Service without cached layouts.
func (w *world) chooser() *Service { return New(Config{Self: viewtest.Claims("fra-1"), View: w.View}) }

func TestNewObjectStartsWhereItsCallerWaitsLeast(t *testing.T) {
	pinned := map[string]perigee.ObjectFlags{"chat": perigee.ObjectsPinned}
	withSQL := func(m *perigee.Manifest) { m.SQL = map[string]perigee.Database{"db": {}} }
	for name, c := range map[string]struct {
		manifest     func(*perigee.Manifest)
		flags        map[string]perigee.ObjectFlags
		from         perigee.Region
		hint         string
		uniqueID     bool // the object needs no claim, so it may start at a lone node
		jurisdiction objectid.Jurisdiction
		want         perigee.Region // "" for the directory
	}{
		"local nodes":          {from: "syd", want: "syd"},
		"lone node":            {uniqueID: true, from: "wdc", want: "wdc"},
		"distant voter":        {from: "tok"},
		"nearby voter":         {from: "syd", want: "syd"},
		"hint to a lone node":  {hint: "apac-ne", want: "tok"},
		"first in the EU":      {from: "tok", jurisdiction: objectid.EU, want: "fra"},
		"no local node":        {uniqueID: true, from: "osa", want: "tok"},
		"trigger":              {want: "fra"},
		"hint":                 {from: "fra", hint: "oc", want: "syd"},
		"jurisdiction":         {from: "lon", jurisdiction: objectid.EU, want: "fra"},
		"hint outside it":      {hint: "oc", jurisdiction: objectid.EU, want: "fra"},
		"no node inside it":    {from: "wdc", jurisdiction: objectid.FedRAMP},
		"hard rule":            {manifest: func(m *perigee.Manifest) { m.Placement.Forbid = []string{"syd", "tok", "wdc"} }, from: "syd", want: "fra"},
		"quorum counts":        {from: "sin", want: "syd"},
		"survive widens it":    {manifest: func(m *perigee.Manifest) { m.Placement.Survive = perigee.SurviveRegion }, from: "sin", want: "fra"},
		"switched off":         {manifest: func(m *perigee.Manifest) { m.ObjectPlacement = perigee.ObjectsAtPrimary }, from: "syd", hint: "oc"},
		"chosen primary":       {flags: pinned, from: "syd"},
		"hint despite that":    {flags: pinned, hint: "oc", want: "syd"},
		"jurisdiction as well": {flags: pinned, from: "syd", jurisdiction: objectid.EU, want: "fra"},
		"unmeasured class":     {manifest: withSQL, from: "syd"},
		"measured class":       {manifest: withSQL, flags: map[string]perigee.ObjectFlags{"chat/Room": perigee.ObjectsMeasured}, from: "syd", want: "syd"},
	} {
		w := newWorld(append([]perigee.NodeID{"fra-0", "lon-1", "wdc-1", "tok-1"}, twoRegions...)...)
		if c.manifest != nil {
			w.deploy(c.manifest)
		}
		w.ChangePeer("fra-0", func(p *perigee.Peer) { p.Objects = c.flags })
		got, ok := w.chooser().Choose(room("lobby", c.jurisdiction), c.from, c.hint)
		if c.uniqueID {
			got, ok = w.chooser().ChooseBirthplace(room("lobby", c.jurisdiction), c.from)
		}
		if viewtest.Claims(got.Anchor).Region != c.want || ok != (c.want != "") || (ok && got.Fixed != (c.hint != "")) {
			t.Errorf("%s: got %+v, %t; want %q", name, got, ok, c.want)
		}
	}
}

func shares(w *world, from perigee.Region, objects int) map[perigee.NodeID]int {
	s, counts := w.chooser(), map[perigee.NodeID]int{}
	for i := range objects {
		c, _ := s.Choose(room(strconv.Itoa(i), objectid.Anywhere), from, "")
		counts[c.Anchor]++
	}
	return counts
}

func TestEqualNodesShareNewObjects(t *testing.T) {
	for _, from := range []perigee.Region{"fra", "syd"} {
		counts := shares(newWorld(twoRegions...), from, 3000)
		t.Log(counts)
		for node, n := range counts {
			if n > 1200 || viewtest.Claims(node).Region != from {
				t.Errorf("%s has %d of 3000 objects from %s", node, n, from)
			}
		}
	}
}

func TestNodeInTroubleGetsNoNewObjects(t *testing.T) {
	for name, trouble := range map[string]func(*perigee.Peer){
		"draining":   func(p *perigee.Peer) { p.Draining = true },
		"full":       func(p *perigee.Peer) { p.Full = true },
		"suspect":    func(p *perigee.Peer) { p.State = perigee.NodeSuspect },
		"crowded":    func(p *perigee.Peer) { p.Objects = map[string]perigee.ObjectFlags{"chat": perigee.ObjectsCrowded} },
		"overloaded": func(p *perigee.Peer) { p.Objects = map[string]perigee.ObjectFlags{"chat": perigee.ObjectsOverloaded} },
	} {
		w := newWorld(twoRegions...)
		w.ChangePeer("syd-1", trouble)
		if counts := shares(w, "syd", 50); counts["syd-2"]+counts["syd-3"] != 50 {
			t.Errorf("%s: %v", name, counts)
		}
	}
}

func TestObjectsStayAtThePrimaryWhileNoCellCanBeCreated(t *testing.T) {
	if counts := shares(newWorld("fra-1", "syd-1"), "syd", 20); counts["fra-1"] != 20 {
		t.Error(counts)
	}
}

func TestLoneNodeGetsNewObjectsWhileTheDirectoryHasNoRoom(t *testing.T) {
	for flags, want := range map[perigee.ObjectFlags]perigee.NodeID{0: "", perigee.ObjectsCrowded: "syd-1", perigee.ObjectsOverloaded: "syd-1"} {
		w := newWorld("fra-1", "wdc-1", "syd-1")
		w.ChangePeer("fra-1", func(p *perigee.Peer) { p.Objects = map[string]perigee.ObjectFlags{"chat": flags} })
		if counts := shares(w, "syd", 1); counts[want] != 1 {
			t.Errorf("flags %d: %v, want %q", flags, counts, want)
		}
	}
}

func TestUnknownHintIsRejectedWithTheKnownOnes(t *testing.T) {
	if err := CheckHint("mars"); err == nil || !strings.Contains(err.Error(), "weur") {
		t.Error(err)
	}
}
