package queue

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

func TestTriggerSetsTheDeliveriesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int64
		w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) {
			running.Add(1)
			defer running.Add(-1)
			select {
			case <-time.After(time.Second):
			case <-r.Context().Done():
			}
		}, perigee.Trigger{Queue: "mail"})
		r, _ := w.start()
		w.mustSend(r, "mail", make([]Message, 500)...)
		time.Sleep(time.Second / 2)

		for _, step := range []struct{ set, want int }{{0, defaultConcurrency}, {40, 40}, {1, 1}} {
			w.deploy(perigee.Trigger{Queue: "mail", Concurrency: step.set})
			time.Sleep(2 * time.Second)
			if got := int(running.Load()); got != step.want {
				t.Errorf("concurrency = %d: %d deliveries are running, want %d", step.set, got, step.want)
			}
		}
	})
}

func TestNewMessageOvertakesBacklogOfDueOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests, newAt atomic.Int64
		w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) {
			n := requests.Add(1)
			if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "urgent") {
				newAt.Store(n)
			}
			time.Sleep(100 * time.Millisecond)
		}, perigee.Trigger{Queue: "mail", Batch: 10, Concurrency: 1})
		r, _ := w.start()

		reminders := make([]Message, 300)
		for i := range reminders {
			reminders[i].Delay = time.Second
		}
		w.mustSend(r, "mail", reminders...)
		time.Sleep(time.Second + 50*time.Millisecond)
		w.mustSend(r, "mail", Message{ID: "urgent"})
		time.Sleep(10 * time.Second)

		if at, all := newAt.Load(), requests.Load(); at == 0 || at > 3 || all != 31 {
			t.Errorf("the new message was in request %d of %d, want one of the first 3 of 31", at, all)
		}
	})
}

func TestFailedMessagesBeyondTheResultBufferAreAllStored(t *testing.T) {
	t.Parallel()
	w := newWorld(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusInternalServerError)
	}, perigee.Trigger{Queue: "mail", Retry: perigee.NoRetry})
	r, _ := w.start()

	const count = maxPendingResultBytes/queueformat.MaxMessage + 2
	for range count {
		w.mustSend(r, "mail", Message{Body: make([]byte, queueformat.MaxMessage)})
	}
	until(t, "all messages are dead letters", func() bool {
		counts, _ := w.state.CountMessages(t.Context(), "digest")
		return counts[queueformat.Dead("mail")] == count && counts["mail"] == 0
	})
}
