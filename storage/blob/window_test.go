package blob

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/perigee-edge/perigee/storage/store"
)

func TestWindowsFillALinkWithoutALongQueue(t *testing.T) {
	for name, c := range map[string]struct {
		trip, perChunk time.Duration
		least, most    int // chunks in flight at the peak, once the windows have settled
	}{
		"short link":     {time.Millisecond, 2 * time.Millisecond, chunksInFlight, chunksInFlight},
		"slow link":      {20 * time.Millisecond, 200 * time.Millisecond, chunksInFlight, chunksInFlight + 1},
		"long link":      {200 * time.Millisecond, 10 * time.Millisecond, 21, 42},
		"very long link": {time.Second, time.Millisecond, 64, 64},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, slots := &Service{budget: semaphore.NewWeighted(nodeWindowBytes)}, limiter{least: chunksInFlight}
			flight := s.newWindowedTransfer()
			var mu sync.Mutex
			var freeAt time.Time
			var all sync.WaitGroup
			inFlight, peak := 0, 0
			for i := range 1000 {
				busy := flight.start()
				all.Go(func() {
					defer flight.finish()
					began := time.Now()
					release, _ := slots.acquire(t.Context(), "shop", 1)
					mu.Lock()
					inFlight++
					freeAt = time.Now().Add(max(0, time.Until(freeAt)) + c.perChunk)
					if i > 500 {
						peak = max(peak, inFlight)
					}
					wait := time.Until(freeAt) + c.trip
					mu.Unlock()
					time.Sleep(wait)
					mu.Lock()
					inFlight--
					mu.Unlock()
					release(nil)
					flight.observe(time.Since(began), busy)
				})
			}
			all.Wait()
			if peak < c.least || peak > c.most || !s.budget.TryAcquire(nodeWindowBytes) {
				t.Errorf("%s: %d chunks were in flight, or the budget was not returned", name, peak)
			}
		})
	}
}

func TestTransfersShareTheBudgetAndNeverWaitForIt(t *testing.T) {
	s := &Service{budget: semaphore.NewWeighted(10 * store.BlobChunkBytes)}
	fill := func() (*transfer, int) {
		flight, n := s.newWindowedTransfer(), 0
		for range 100 {
			flight.observe(time.Second, true)
		}
		for flight.tryStart() {
			n++
		}
		return flight, n
	}
	stalled, first := fill()
	_, second := fill()
	for range first {
		stalled.finish()
	}
	if _, third := fill(); first != chunksInFlight+10 || second != chunksInFlight || third != first {
		t.Errorf("the transfers have %d, %d and %d chunks", first, second, third)
	}
}

func TestCanceledWaiterTakesNoSlot(t *testing.T) {
	slots := limiter{least: 1}
	release, _ := slots.acquire(t.Context(), "shop", 1)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := slots.acquire(canceled, "shop", 1); err == nil {
		t.Fatal("a second slot was given out")
	}
	release(nil)
	slots.expire(time.Now().Add(2 * windowMemory))
	if len(slots.queues) != 0 {
		t.Errorf("the queue is still in use: %+v", slots.queues["shop"])
	}
}
