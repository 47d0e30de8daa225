package object

import (
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestRunningCallFinishesBeforeAHandover(t *testing.T) {
	t.Parallel()
	for text, want := range map[string][]string{
		"slow":        {"inner", "first", "second"},
		"relay inner": {"inner", "nested", "first", "second"},
	} {
		t.Run(text, func(t *testing.T) {
			inWorld(t, twoContinents[:3], withOcean, func(w *world) {
				outer, inner := room("outer", objectid.Anywhere), room("inner", objectid.Anywhere)
				const leader = "fra-1"
				for _, stub := range []mailbox.Stub{outer, inner} {
					w.expect(leader, stub, stub.Name, "fra")
					w.check(w.move(stub, leader))
					w.expect(leader, stub, "", leader)
				}
				cfg := w.node(leader).cfg
				at, err := cfg.Store.Locate(w.t.Context(), refOf(outer))
				w.check(err)
				g := cfg.Groups.CellReplica(w.View(), group.Key{Function: "chat", Cell: at.Cell})

				running := w.send(leader, 0, outer, text)
				time.Sleep(slowCallTime / 4)
				changed := g.LeaderChanged()
				go g.Resign(w.t.Context())
				time.Sleep(slowCallTime / 4)
				first, second := w.send(leader, 0, inner, "first"), w.send(leader, 0, inner, "second")
				if w.await(running).err != nil {
					w.t.Errorf("the running call failed: %v", running.err)
				}
				<-changed
				got := slices.DeleteFunc(w.await(second).journal, func(word string) bool { return word == "alarm" })
				if w.await(first).err != nil || !slices.Equal(got, want) {
					w.t.Errorf("the waiting calls saw %v (%v, %v), want %v", got, first.err, second.err, want)
				}
			})
		})
	}
}
