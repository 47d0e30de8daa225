package object

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
)

func TestHintedObjectInCellZeroKeepsItsRegion(t *testing.T) {
	t.Parallel()
	inWorld(t, []perigee.NodeID{"fra-1", "syd-1", "syd-2"}, withOcean, func(w *world) {
		stub := room("hinted", objectid.Anywhere)
		stub.Hint = "weur"
		w.expect("fra-1", stub, "a", "fra-1")
		at, err := w.node("syd-1").cfg.Store.Locate(w.t.Context(), refOf(stub))
		if err != nil || at.Region != "fra" {
			w.t.Errorf("the object is at %+v (%v)", at, err)
		}
	})
}

func TestFirstCallCrossesTheOceanOnceForOldAndNewObjects(t *testing.T) {
	t.Parallel()
	inWorld(t, twoContinents, withOcean, func(w *world) {
		w.createCells(twoContinents[3:]...)
		for i, limit := range []time.Duration{5 * oceanDelay, 3 * oceanDelay, 3 * oceanDelay} { // the first call also connects
			old, fresh := room(fmt.Sprint("old", i), objectid.Anywhere), room(fmt.Sprint("new", i), objectid.Anywhere)
			w.expect("fra-1", old, old.Name, "fra")
			w.check(w.move(old, "fra-1"))
			time.Sleep(5 * time.Second) // it goes to sleep
			if took := w.expect("syd-1", old, "", "fra-1"); took > limit {
				w.t.Errorf("%s took %v", old.Name, took)
			}
			if took := w.expect("syd-1", fresh, fresh.Name, "syd"); took > limit {
				w.t.Errorf("%s took %v", fresh.Name, took)
			}
		}
	})
}
