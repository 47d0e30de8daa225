package locality

import (
	"strconv"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
)

func (w *world) setWarmth(warmth perigee.Warmth, ids ...perigee.NodeID) {
	for _, id := range ids {
		w.ChangePeer(id, func(p *perigee.Peer) { p.Revisions = map[perigee.RevisionID]perigee.Warmth{"": warmth} })
	}
}

func TestLoadedNodesOfARegionStandInForTheOthers(t *testing.T) {
	w := newWorld(twoRegions...)
	w.setWarmth(perigee.Held, "syd-1")
	for _, hint := range []string{"", "oc"} {
		standIns := map[perigee.NodeID]int{}
		for i := range 100 {
			c, _ := w.chooser().Choose(room(strconv.Itoa(i), objectid.Anywhere), "syd", hint)
			if (c.Anchor != "syd-2" && c.Anchor != "syd-3") || c.MayStartInDirectory {
				t.Fatalf("hint %q: got %+v", hint, c)
			}
			if c.Unloaded == "syd-1" {
				standIns[c.Anchor]++
			}
		}
		if len(standIns) != 2 {
			t.Errorf("hint %q: the objects of syd-1 go to %v", hint, standIns)
		}
	}
}

func TestObjectMayStartOutsideItsUnloadedRegion(t *testing.T) {
	w := newWorld(twoRegions...)
	w.setWarmth(perigee.Absent, "syd-1", "syd-2", "syd-3")
	for _, hint := range []string{"", "oc"} {
		c, _ := w.chooser().Choose(room("lobby", objectid.Anywhere), "syd", hint)
		if viewtest.Claims(c.Anchor).Region != "syd" || c.Unloaded != c.Anchor || !c.MayStartInDirectory {
			t.Errorf("hint %q: got %+v", hint, c)
		}
	}

	w.setWarmth(perigee.Held, "fra-1")
	if c, _ := w.chooser().Choose(room("lobby", objectid.Anywhere), "syd", ""); c.MayStartInDirectory {
		t.Errorf("got %+v although the directory has not loaded the function either", c)
	}
}

func TestFirstCellOfAJurisdictionGoesToALoadedNodeInsideIt(t *testing.T) {
	w := newWorld("wdc-1", "syd-1", "mad-1", "fra-1", "waw-1")
	expect := func(hint string, want perigee.NodeID) {
		t.Helper()
		if got, ok := w.chooser().ChooseDirectory(room("lobby", objectid.EU), "fra", hint); got != want || !ok {
			t.Errorf("hint %q: got %s, %t; want %s", hint, got, ok, want)
		}
	}

	expect("", "fra-1")
	expect("eeur", "waw-1")
	w.setWarmth(perigee.Absent, "fra-1", "waw-1")
	expect("", "mad-1")
	expect("eeur", "mad-1")
	w.setWarmth(perigee.Absent, "mad-1")
	expect("", "fra-1")
}

func TestNewObjectMovesAsSoonAsItsRegionHasLoadedTheFunction(t *testing.T) {
	for _, compileTime := range []time.Duration{10 * time.Second, 40 * time.Second, 3 * time.Minute} {
		inWorld(t, func(t *testing.T, w *world) {
			w.setWarmth(perigee.Absent, "syd-1", "syd-2", "syd-3")
			ref := w.store("lobby", "fra-1", plain)
			m := w.meter(ref)
			m.MarkNew()
			m.CountCall("syd", "")
			m.Release()

			time.Sleep(compileTime)
			w.expect(t, ref, "fra", 0)
			w.setWarmth(perigee.Warm, "syd-1", "syd-2", "syd-3")
			time.Sleep(2 * roundInterval)
			w.expect(t, ref, "syd", 1)
		})
	}
}

func TestNewObjectMovesToItsHintAsSoonAsThatRegionHasLoadedTheFunction(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.setWarmth(perigee.Absent, "syd-1", "syd-2", "syd-3")
		ref := w.store("lobby", "fra-1", plain)
		m := w.meter(ref)
		m.MarkNew()
		m.CountCall("fra", "oc")
		m.Release()

		time.Sleep(3 * time.Minute)
		w.expect(t, ref, "fra", 0)
		w.setWarmth(perigee.Warm, "syd-1", "syd-2", "syd-3")
		time.Sleep(2 * roundInterval)
		w.expect(t, ref, "syd", 1)
	})
}
