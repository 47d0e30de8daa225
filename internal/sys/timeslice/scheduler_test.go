package sandbox

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A waiter that gives up must not consume a time slice.
func TestWaitingGuestsGetCPUTimeInArrivalOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := &scheduler{freeTimeSlices: 1}
		if !turns.acquireTimeSlice(t.Context(), 0) {
			t.Fatal("the first turn is free")
		}
		var order []int
		for n := range 4 {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if n == 1 {
				time.AfterFunc(time.Millisecond, cancel)
			}
			go func() {
				if turns.acquireTimeSlice(ctx, 0) {
					order = append(order, n)
					time.Sleep(time.Millisecond)
					turns.releaseTimeSlice()
				} else if n != 1 {
					t.Errorf("%d got none", n)
				}
			}()
			synctest.Wait()
		}
		time.Sleep(2 * time.Millisecond)
		if !turns.yieldTimeSlice(t.Context(), 0) {
			t.Error("it did not come back")
		}
		turns.releaseTimeSlice()
		if len(order) != 3 || order[0] != 0 || order[1] != 2 || order[2] != 3 {
			t.Errorf("order %v", order)
		}
		if turns.freeTimeSlices != 1 || len(turns.waiting) != 0 {
			t.Errorf("%d free, %d wait", turns.freeTimeSlices, len(turns.waiting))
		}
	})
}

func TestSchedulerFavoursShortGuestsWithoutStarvation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := &scheduler{}
		var order []int
		for _, had := range []int{9, 8, 0, 3, 3, 1, 7} {
			go func() {
				if turns.acquireTimeSlice(t.Context(), had) {
					order = append(order, had)
				}
			}()
			synctest.Wait()
		}
		for range 7 {
			turns.releaseTimeSlice()
			synctest.Wait()
		}
		if want := []int{0, 1, 3, 9, 3, 7, 8}; !slices.Equal(order, want) {
			t.Errorf("order %v, want %v", order, want)
		}
	})
}
