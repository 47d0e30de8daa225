package queue

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// setPauses replaces the function's pauses.
func (w *world) setPauses(pauses ...perigee.Pause) {
	w.mu.Lock()
	fn, desired := *w.view.Desired.Functions["digest"], *w.view.Desired
	fn.Pauses = pauses
	desired.Functions = map[string]*perigee.Function{"digest": &fn}
	w.view = &perigee.View{Desired: &desired, Observed: w.view.Observed}
	w.mu.Unlock()
	w.changed <- struct{}{}
}

func TestDeliveryInProgressOutlastsAPauseAndIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var deliveries atomic.Int64
		w := newWorld(t, func(http.ResponseWriter, *http.Request) {
			deliveries.Add(1)
			time.Sleep(20 * time.Second)
		}, perigee.Trigger{Queue: "mail"})
		r, _ := w.start()
		w.mustSend(r, "mail", Message{ID: "before"})
		time.Sleep(5 * time.Second)

		w.setPauses(perigee.Pause{Kind: perigee.TriggerQueue})
		w.mustSend(r, "mail", Message{ID: "during"})
		time.Sleep(5 * time.Second)
		if got := deliveries.Load(); got != 1 {
			t.Errorf("%d deliveries before the resumption, want 1", got)
		}

		w.setPauses()
		time.Sleep(5 * time.Minute)
		if got := deliveries.Load(); got != 2 {
			t.Errorf("%d deliveries of 2 messages", got)
		}
	})
}

func TestPauseHoldsTheMessagesUnderAnEarlierQueueName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var deliveries atomic.Int64
		hook := perigee.Trigger{Webhook: "github", Secret: "S", Path: "/old"}
		moved := perigee.Trigger{Webhook: "github", Secret: "S", Path: "/new"}
		w := newWorld(t, func(http.ResponseWriter, *http.Request) { deliveries.Add(1) }, moved)
		w.view.Desired.Functions["digest"].Kept = []*perigee.Revision{{Manifest: perigee.Manifest{On: []perigee.Trigger{hook}}}}
		w.mustSend(w.runner(), "webhook:old", Message{ID: "hook"})

		w.setPauses(perigee.Pause{Kind: perigee.TriggerQueue, Target: "webhook:new"})
		w.start()
		time.Sleep(time.Minute)
		if deliveries.Load() != 0 {
			t.Fatal("the paused trigger got a message")
		}

		w.setPauses()
		time.Sleep(time.Minute)
		if got := deliveries.Load(); got != 1 {
			t.Errorf("%d deliveries after the resumption, want 1", got)
		}
	})
}
