package worker

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/runtime"
)

func TestLoadQueueStartsHighestPriorityFirstAndEqualOnesInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := &loadQueue{}
		impatient, giveUp := context.WithCancel(t.Context())
		started := make(chan int, 5)
		for i, priority := range []float64{1, 5, 1, 9, 5} {
			ctx := t.Context()
			if i == 3 {
				ctx = impatient
			}
			go func() {
				if q.acquire(ctx, "f", priority) == nil {
					started <- i
					q.release()
				}
			}()
			synctest.Wait()
		}
		giveUp()
		synctest.Wait()
		q.release()
		synctest.Wait()
		if got, want := []int{<-started, <-started, <-started, <-started}, []int{1, 4, 0, 2}; !slices.Equal(got, want) || q.free != 1 {
			t.Errorf("started %v, want %v; %d slots are free", got, want, q.free)
		}
	})
}

func TestLoadQueueHoldsIdleLoadsUnlessARequestWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, started := &loadQueue{free: 4, holdsIdle: true}, make(chan string, 4)
		for function, priority := range map[string]float64{"busy": 1, "awaited": 0, "idle": 0, "quiet": 0} {
			go func() {
				if q.acquire(t.Context(), function, priority) == nil {
					started <- function
				}
			}()
		}
		expect := func(want ...string) {
			t.Helper()
			synctest.Wait()
			var got []string
			for len(started) > 0 {
				got = append(got, <-started)
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("started %v, want %v", got, want)
			}
		}

		expect("busy")
		q.moveToFront("awaited")
		expect("awaited")
		q.holdIdle(false)
		expect("idle", "quiet")
	})
}

func TestBusiestFunctionLoadsFirstAfterRestart(t *testing.T) {
	s := newSingle(t)
	table, now := testTable(t), time.Now()
	revisions := map[string]*perigee.Revision{}
	for name, requests := range map[string]uint64{"quiet": 1, "busy": 1000, "medium": 50, "awaited": 0} {
		revisions[name] = s.deploy(s.pack(name, guest("1"), perigee.Policy{}))
		table.Add(usage.Key{Function: name, Revision: revisions[name].ID}, &usage.Counts{Requests: requests}, now)
	}
	s.close()
	s.open()
	q := s.rep.backgroundLoads
	s.rep.cfg.Usage, q.free = table, 0
	s.rep.reconcile(now, true)
	poll.NoError(t, time.Minute, "four loads are queued", func() error {
		q.mu.Lock()
		defer q.mu.Unlock()
		if len(q.waiting) < 4 {
			return errors.New("not yet")
		}
		return nil
	})
	view := s.rep.cfg.Gossip.View()
	if !s.rep.Hasten(view, view.Desired.Functions["awaited"]) {
		t.Error("a request would not wait for a queued load")
	}

	q.release()
	s.rep.goroutines.Wait()
	loadedAt := func(name string) int64 { return s.rep.lookup(revisions[name].ID).lastRequestUnixNanos.Load() }
	if loadedAt("awaited") >= loadedAt("busy") {
		t.Error("the function with a waiting request was not loaded first")
	}
	if loadedAt("busy") >= loadedAt("medium") || loadedAt("medium") >= loadedAt("quiet") {
		t.Errorf("loaded busy at %d, medium at %d and quiet at %d", loadedAt("busy"), loadedAt("medium"), loadedAt("quiet"))
	}
}

func TestCompilationOfAbandonedDeployContinuesUntilAnotherFunctionWaits(t *testing.T) {
	s := newSingle(t)
	marker := filepath.Join(t.TempDir(), "first")
	firstHangs := "mkdir " + marker + " 2>/dev/null && exec sleep 600; exec " + os.Args[0] + " admit $0"
	slow, err := runtime.New(runtime.Config{Dir: t.TempDir(), Admit: []string{"/bin/sh", "-c", firstHangs}, Logger: s.Log})
	if err != nil {
		t.Fatal(err)
	}
	defer slow.Close(context.Background())
	defer s.rep.Stop()
	s.rep.wasm = wasmExecutor{slow}
	deploy := func(ctx context.Context, name, text string) <-chan error {
		p, done := s.pack(name, guest(text), perigee.Policy{}), make(chan error, 1)
		rev, _, _ := s.sign(p)
		if err := s.store.Put(ctx, rev.Bundle, p.Archive.Size, p.Archive.Open()); err != nil {
			t.Fatal(err)
		}
		go func() { done <- s.rep.Ensure(ctx, rev, perigee.Held, "") }()
		return done
	}
	later := time.Now().Add(time.Hour)
	// keepsRunning waits for a number of loads, gives the abandoned ones a reason to end, and checks that none did.
	keepsRunning := func(what string, loads int) {
		poll.NoError(t, time.Minute, what, func() error {
			s.rep.mu.Lock()
			defer s.rep.mu.Unlock()
			if _, err := os.Stat(marker); err != nil || len(s.rep.runningLoads) != loads {
				return errors.New("not yet")
			}
			for load := range s.rep.runningLoads {
				cancel := load.cancel
				load.cancel = func(cause error) {
					if len(s.rep.runningLoads) <= loads {
						t.Errorf("%s: a load was canceled", what)
					}
					cancel(cause)
				}
			}
			return nil
		})
		s.rep.cancelAbandonedLoads(s.View(), later)
	}

	ctx, giveUp := context.WithCancel(t.Context())
	first := deploy(ctx, "slow", "1")
	keepsRunning("the deploy waits", 1)
	giveUp()
	<-first
	keepsRunning("nothing else is loading", 1)

	other := deploy(t.Context(), "other", "2")
	poll.NoError(t, time.Minute, "the other function is compiled", func() error {
		s.rep.cancelAbandonedLoads(s.View(), later)
		select {
		case err := <-other:
			return err
		default:
			return errors.New("still waiting")
		}
	})
}
