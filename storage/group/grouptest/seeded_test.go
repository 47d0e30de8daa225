package grouptest

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

var seeds = flag.Int("seeds", 2, "the number of runs of TestCellsHaveNoRivalsUnderRandomFaults")

// Clients create cells and write to them while nodes crash, are cut off with a stale View, or force a promotion of cell 0. A
// rival or refounded cell would repeat a value of its counter.
func TestCellsHaveNoRivalsUnderRandomFaults(t *testing.T) {
	need.Long(t)
	ids := nodes{"lon-1", "fra-1", "fra-2", "ams-1", "ams-2"}
	for seed := range uint64(*seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inWorld(t, ids, func(t *testing.T, w *world) {
				random, seen := rand.New(rand.NewPCG(seed, 0)), &observations{t: t, counts: map[group.Key]map[int]bool{}}
				pick := func() perigee.NodeID { return ids[random.IntN(len(ids))] }
				pause := func(limit time.Duration) { time.Sleep(time.Duration(random.Int64N(int64(limit)))) }
				var clients sync.WaitGroup
				for range 5 {
					for range 2 {
						from, anchor, j := w.node(pick()), pick(), objectid.Jurisdiction(random.IntN(2))
						clients.Go(func() { seen.useCell(w, from, anchor, j) })
					}
					pause(300 * time.Millisecond)
					heal := w.injectFault(random.IntN(3), pick())
					pause(4 * time.Second)
					heal()
				}
				clients.Wait()
				w.await("a registry without pending cells", func() error {
					if r := group.LatestPrimary(w.View(), chat).Cells; len(r.Ready()) != len(r.All()) {
						return fmt.Errorf("%+v", r)
					}
					return nil
				})
				for key := range seen.counts {
					w.await("a write", func() error { return seen.write(w, w.node(ids[0]), key) })
				}
				for _, c := range group.Cells(w.View(), chat)[1:] {
					w.awaitLeader(c.Key, c.Anchor)
					w.awaitAside(c.Key, 0)
				}
			})
		})
	}
}

func (w *world) injectFault(kind int, victim perigee.NodeID) (heal func()) {
	switch kind {
	case 0:
		w.kill(victim)
		return func() { w.start(victim) }
	case 1:
		w.frozen.Store(victim, w.View())
		w.isolate(victim)
	default:
		_ = w.node(victim).Promote(w.t.Context(), cell0, true) // the node may have no copy
	}
	return func() {
		w.onRequest.Store(nil)
		w.frozen.Clear()
	}
}

// observations holds what the clients have been told.
type observations struct {
	t *testing.T

	mu        sync.Mutex // guards the fields below
	counts    map[group.Key]map[int]bool
	directory uint16
}

func (o *observations) useCell(w *world, from *node, anchor perigee.NodeID, j objectid.Jurisdiction) {
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
	defer cancel()
	key, err := from.Cells().EnsureCell(ctx, chat, anchor, j)
	if err == nil && key != cell0 { // a forced promotion may lose the writes of cell 0
		_ = o.write(w, from, key) // its node may have crashed
	}
}

func (o *observations) write(w *world, from *node, key group.Key) error {
	text, err := from.increment(key, store.NewRequestID(time.Now()))
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	count, _ := strconv.Atoi(text)
	if o.counts[key][count] {
		o.t.Errorf("%s has counted to %d twice", key, count)
	}
	if o.counts[key] == nil {
		o.counts[key] = map[int]bool{}
	}
	o.counts[key][count] = true
	directory, _ := group.Directory(w.View(), chat, objectid.EU)
	if o.directory != 0 && directory != o.directory {
		o.t.Errorf("the directory has changed from cell %d to %d", o.directory, directory)
	}
	o.directory = directory
	return nil
}
