package kv

import (
	"errors"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestReadReplicaWaitsForRoom(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1", "par-1", "mad-1"}, func(w *world) {
		w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Reads = "local" })
		w.settled(perigee.GuaranteeMajority)

		w.rooms.Store(perigee.NodeID("mad-1"), int64(0))
		for range 300 {
			w.read("mad-1").reads("one", false)
			time.Sleep(100 * time.Millisecond)
		}
		if w.hasReadReplica("mad-1") {
			w.t.Error("a node without room has a read replica")
		}

		w.rooms.Delete(perigee.NodeID("mad-1"))
		w.awaitLocal("mad-1", "one")
	})
}

func TestCopyForAPreviewAsksForRoom(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1"}, func(w *world) {
		w.settled(perigee.GuaranteeStandby)                     // a change of the members also changes the size
		for _, id := range []perigee.NodeID{"fra-1", "ams-1"} { // the source's primary, and a node that has to ask it
			st, err := w.service(id).groups.AwaitStorage(w.t.Context())
			w.must(err)
			staged := &stagedCells{service: w.service(id), storage: st}
			defer staged.discard()

			w.rooms.Store(id, int64(1))
			_, err = staged.load(w.t.Context(), function)
			lack, ok := errors.AsType[group.NoRoom](err)
			if !ok || lack.Node != id || len(staged.cells) > 0 {
				w.t.Fatalf("%s has staged %d cells, with the error %v", id, len(staged.cells), err)
			}

			w.rooms.Store(id, lack.Need)
			_, err = staged.load(w.t.Context(), function)
			w.must(err)
		}
	})
}
