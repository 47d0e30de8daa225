package grouptest

import (
	"net/http"
	"sync/atomic"
	"testing"
)

func TestCallFromNodeWithoutReplicaReachesASurvivor(t *testing.T) {
	inWorld(t, nodes{"fra-1", "fra-2", "fra-3", "syd-1"}, func(t *testing.T, w *world) {
		w.awaitMembers(cell0, "fra-1", "fra-2", "fra-3")

		var reminders atomic.Int32
		w.onRequest.Store(new(func(r *http.Request) error {
			if r.URL.Path == "/state/hasten/"+chat && r.URL.Host != "fra-1" {
				reminders.Add(1)
			}
			return nil
		}))
		w.count("syd-1", cell0, 1)
		if n := reminders.Load(); n > 0 {
			t.Errorf("a call that was answered has sent %d reminders", n)
		}

		w.kill("fra-1")
		w.count("syd-1", cell0, 2)
		if reminders.Load() == 0 {
			t.Error("no survivor has heard of the waiting call")
		}
	})
}
