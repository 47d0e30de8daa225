package object

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/storage/objectid"
)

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
