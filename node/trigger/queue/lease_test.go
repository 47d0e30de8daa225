package queue

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// longJob counts the runs of a handler that takes ten minutes.
type longJob struct{ started, running, finished atomic.Int32 }

func (j *longJob) serve(_ http.ResponseWriter, r *http.Request) {
	j.started.Add(1)
	j.running.Add(1)
	defer j.running.Add(-1)
	if backoff.Sleep(r.Context(), 10*time.Minute) {
		j.finished.Add(1)
	}
}

func sendOne(t *testing.T, r *Runner) {
	t.Helper()
	if err := r.Send(t.Context(), "digest", "mail", Message{ID: "1"}); err != nil {
		t.Fatal(err)
	}
}

func TestNextConsumerLeavesARunningDeliveryAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var job longJob
		w := newWorld(t, job.serve, perigee.Trigger{Queue: "mail"})
		r, _ := w.start()
		sendOne(t, r)
		time.Sleep(2 * firstLeaseDelay)

		w.start()
		time.Sleep(time.Hour)
		if job.started.Load() != 1 || job.finished.Load() != 1 {
			t.Errorf("%d runs started, and %d finished", job.started.Load(), job.finished.Load())
		}
	})
}

func TestNewPrimaryLeavesADeliveryAloneInItsFirstSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var job longJob
		w := newWorld(t, job.serve, perigee.Trigger{Queue: "mail"})
		r, _ := w.start()
		sendOne(t, r)
		time.Sleep(firstLeaseDelay / 10)

		moved := viewOf(perigee.Trigger{Queue: "mail"})
		moved.Desired.Primaries["digest"][0].Since = time.Now()
		w.mu.Lock()
		w.view = moved
		w.mu.Unlock()

		w.start()
		time.Sleep(time.Hour)
		if job.started.Load() != 1 || job.finished.Load() != 1 {
			t.Errorf("%d runs started, and %d finished", job.started.Load(), job.finished.Load())
		}
	})
}

func TestMessageOfAStoppedNodeIsDueWithinItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var job longJob
		w := newWorld(t, job.serve, perigee.Trigger{Queue: "mail"})
		r, stop := w.start()
		sendOne(t, r)
		time.Sleep(5 * time.Minute)
		stop()

		w.start()
		time.Sleep(deliveryLease + 2*recheckInterval)
		if job.started.Load() != 2 || job.running.Load() != 1 {
			t.Errorf("%d runs started, and %d are running", job.started.Load(), job.running.Load())
		}
	})
}

func TestRetriesOfALongDeliveryDoNotOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		w := newWorld(t, func(w http.ResponseWriter, _ *http.Request) {
			runs.Add(1)
			time.Sleep(22 * time.Second)
			w.WriteHeader(http.StatusInternalServerError)
		}, perigee.Trigger{Queue: "mail", Retry: 3, Concurrency: 1})
		r, _ := w.start()
		sendOne(t, r)

		time.Sleep(time.Hour)
		if runs.Load() != 4 {
			t.Errorf("%d runs, want 4", runs.Load())
		}
	})
}

func TestDeliveryThatCannotRenewItsLeaseIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var job longJob
		w := newWorld(t, job.serve, perigee.Trigger{Queue: "mail"})
		r, _ := w.start()
		sendOne(t, r)
		time.Sleep(time.Minute)

		w.state.Close()
		time.Sleep(cancelUnleasedAfter + time.Second)
		if job.started.Load() != 1 || job.running.Load() != 0 {
			t.Errorf("%d runs started, and %d are running", job.started.Load(), job.running.Load())
		}
	})
}
