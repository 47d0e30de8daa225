package backoff

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelayDoublesUpToTheLimit(t *testing.T) {
	for failures, seconds := range map[int]time.Duration{0: 0, 1: 1, 2: 2, 6: 32, 7: 60, 1 << 30: 60} {
		if got := After(failures, time.Second, time.Minute); got != seconds*time.Second {
			t.Errorf("after %d failures: %v, want %v", failures, got, seconds*time.Second)
		}
	}
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if !Sleep(ctx, time.Second) || time.Since(began) != time.Second {
			t.Errorf("a sleep of a second failed, or took %v", time.Since(began))
		}
		if Sleep(ctx, time.Hour) || time.Since(began) != time.Minute {
			t.Errorf("a sleep beyond the deadline succeeded, or ended after %v", time.Since(began))
		}
	})
}
