package cron

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestStatsCountSuccessesAndFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("a", perigee.Trigger{Cron: "30 * * * *", Path: "/hourly"})
		expect := func(succeeded, failed uint64, lastFailed bool) {
			t.Helper()
			synctest.Wait()
			list := w.runner.Stats()
			if len(list) != 1 {
				t.Fatalf("got %+v, want one schedule", list)
			}
			s := list[0]
			if s.Succeeded != succeeded || s.Failed != failed || s.LastFailed != lastFailed || time.Since(s.LastRun) != 30*time.Minute {
				t.Errorf("got %+v, want %d successes and %d failures", s, succeeded, failed)
			}
		}
		stop := w.start(t, "a")
		time.Sleep(2 * time.Hour)
		expect(2, 0, false)
		w.mu.Lock()
		w.answer = http.StatusInternalServerError
		w.mu.Unlock()
		time.Sleep(time.Hour)
		expect(2, 1, true)
		stop(false)
		if list := w.runner.Stats(); len(list) != 0 {
			t.Errorf("a stopped runner reports %+v", list)
		}

		w.claimPrimary("b")
		defer w.start(t, "b")(false)
		expect(0, 0, true) // the new primary knows the last result, but does not count it again
	})
}
