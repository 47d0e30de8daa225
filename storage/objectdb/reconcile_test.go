package objectdb

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestLosingCopyStaysUntilTheWinnerIsBackedUp(t *testing.T) {
	for source := range uint16(2) {
		simulateCells(t, cellHooks{continuous: true}, func(w *cellWorld) {
			w.place(source, room, source)
			w.put(source, room, "1")
			w.save(w.cells[source])
			w.must(w.moveRoom(source, 2, nil))
			w.restore(source, w.cells[source].saved)
			w.expectSealed(source, true)
			w.expect(2, room, "1")
			w.restore(2, 0)
			time.Sleep(time.Minute)
			w.expect(source, room, "1")
		})
	}
}

func TestManyLosingCopiesAreReleased(t *testing.T) {
	need.Long(t)
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		const count = store.MaxOwnerBatch + 1
		for i := range count {
			w.put(0, named(strconv.Itoa(i)), "1")
		}
		w.save(w.cells[0])
		for i := range count {
			w.must(w.at(0).Move(w.t.Context(), w.at(0).group, named(strconv.Itoa(i)), 1, Placement{}, nil))
		}
		w.restore(0, w.cells[0].saved)
		time.Sleep(time.Minute)
		w.expect(1, named("0"), "1")
		w.view(0, func(tx *store.Tx) {
			if size := tx.SealedBytes(); size > 0 {
				w.t.Errorf("%d bytes are still sealed", size)
			}
		})
	})
}

func TestObjectsThatAreSetBackAreReportedForAnHour(t *testing.T) {
	for _, keepsCopy := range []bool{false, true} {
		simulateCells(t, cellHooks{continuous: keepsCopy}, func(w *cellWorld) {
			expectWarning := func(after time.Duration, want bool) {
				w.t.Helper()
				time.Sleep(after)
				if got := strings.Join(w.at(0).moveWarnings(), ""); strings.Contains(got, "1 of the Durable Objects") != want {
					w.t.Errorf("the warnings are %q", got)
				}
			}
			w.put(0, room, "1")
			w.must(w.moveRoom(0, 1, nil))
			w.restore(1, len(w.cells[1].history))
			expectWarning(time.Minute, false)
			aside := w.cells[1].history
			w.restore(1, 0)
			expectWarning(time.Minute, true)
			expectWarning(time.Hour, false)
			w.cells[1].history = aside
			w.restore(1, len(aside))
			expectWarning(time.Minute, true)
		})
	}
}
