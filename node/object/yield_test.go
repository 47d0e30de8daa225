package object

import (
	"errors"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
)

func TestAutomaticMoveLosesNoCallOrTimer(t *testing.T) {
	t.Parallel()
	inWorld(t, twoContinents[:3], withOcean, func(w *world) {
		to, err := w.node("fra-2").cfg.Groups.Cells().EnsureCell(w.t.Context(), "chat", "fra-2", objectid.Anywhere)
		w.check(err)
		for _, c := range []struct {
			word, node string
			err        error
			maxHold    time.Duration
		}{
			{"plain", "fra-2", nil, time.Second},
			{"timer", "fra-1", locality.ErrBusy, time.Second},
			{"hang", "fra-1", locality.ErrBusy, yieldForCalls + time.Second},
		} {
			stub := room(c.word, objectid.Anywhere)
			w.expect("fra-1", stub, "", "fra")
			w.check(w.move(stub, "fra-1"))
			w.send("fra-1", 0, stub, c.word)
			w.expect("fra-1", stub, "", "fra-1")
			moved := make(chan error, 1)
			go func() {
				moved <- follower{w.node("fra-1").Service}.Move(w.t.Context(), group.Main("chat"), refOf(stub), to.Cell, objectdb.Placement{}, locality.Stay)
			}()
			for len(moved) == 0 {
				if took := w.expect("fra-3", stub, "", "fra"); took > c.maxHold {
					w.t.Errorf("%s: a call was held for %v", c.word, took)
				}
			}
			if err := <-moved; !errors.Is(err, c.err) {
				w.t.Errorf("%s: the move returned %v, want %v", c.word, err, c.err)
			}
			w.expect("fra-1", stub, "", c.node)
		}
	})
}
