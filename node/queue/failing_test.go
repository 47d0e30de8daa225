package queue

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestQueueIsReportedWhileEveryDeliveryFails(t *testing.T) {
	for name, c := range map[string]struct {
		status, messages int
		interval         time.Duration
		reported         bool
	}{
		"broken consumer":  {500, 6, 10 * time.Second, true},
		"two bad messages": {500, 2, time.Minute, false},
		"short outage":     {500, 10, time.Second, false},
		"backpressure":     {429, 6, 10 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var repaired atomic.Bool
			w := newWorld(t, func(w http.ResponseWriter, _ *http.Request) {
				if !repaired.Load() {
					w.WriteHeader(c.status)
				}
			}, perigee.Trigger{Queue: "mail"})
			r, _ := w.start()

			for range c.messages {
				w.mustSend(r, "mail", Message{})
				time.Sleep(c.interval)
			}
			if got := r.Warnings(); (got != nil) != c.reported || (c.reported && !strings.Contains(got[0].Text, "last 6 deliveries")) {
				t.Errorf("%s: %q", name, got)
			}

			repaired.Store(true)
			w.mustSend(r, "mail", Message{})
			time.Sleep(time.Second)
			if got := r.Warnings(); got != nil {
				t.Errorf("%s, after a success: %q", name, got)
			}
		})
	}
}
