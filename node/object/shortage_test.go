package object

import (
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestShortageOfNodeUsesUpNoRetryOfAnAlarm(t *testing.T) {
	const shortages = 2 * (store.MaxAlarmRetries + 1)
	inWorld(t, []perigee.NodeID{"fra-1", "fra-2", "fra-3"}, func(w *world) { w.shortages.Store(shortages) }, func(w *world) {
		stub := room("hall", objectid.Anywhere)
		w.check(w.await(w.send("fra-1", 0, stub, "a")).err)
		time.Sleep(shortages * (maxShortagePause + 2*time.Second))
		if c := w.await(w.send("fra-1", 0, stub, "")); !slices.Contains(c.journal, "alarm") {
			t.Errorf("the object has %v (%v)", c.journal, c.err)
		}
	})
}
