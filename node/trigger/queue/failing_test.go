package queue

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

func TestQueueIsReportedWhileEveryDeliveryFails(t *testing.T) {
	for name, c := range map[string]struct {
		status, messages int
		interval         time.Duration
		reported         bool
	}{
		"broken consumer":  {500, 6, 10 * time.Second, true},
		"two bad messages": {500, 2, 30 * time.Second, false},
		"short outage":     {500, 10, time.Second, false},
		"unavailable":      {503, 6, 10 * time.Second, true},
		"briefly down":     {503, 10, time.Second, false},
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
			want := "last 6 deliveries"
			if c.status == http.StatusServiceUnavailable { // its retries count too
				want = "have failed"
			}
			if got := r.Warnings(); (got != nil) != c.reported || (c.reported && !strings.Contains(got[0].Text, want)) {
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

func TestPoisonMessageIsReportedUntilItIsDelivered(t *testing.T) {
	for name, c := range map[string]struct {
		batch      int
		took       time.Duration
		retryAfter string
		reported   bool
	}{
		"it fails at once":    {reported: true},
		"it fails in a batch": {batch: 10, reported: true},
		"it fails slowly":     {took: 9 * time.Second, reported: true},
		"it times out":        {took: 30 * time.Second, reported: true},
		"it asks to wait":     {retryAfter: "15"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var repaired atomic.Bool
			w := newWorld(t, func(w http.ResponseWriter, r *http.Request) {
				if !repaired.Load() {
					backoff.Sleep(r.Context(), c.took)
					w.Header().Set("Retry-After", c.retryAfter)
					w.WriteHeader(http.StatusInternalServerError)
				}
			}, perigee.Trigger{Queue: "mail", Batch: c.batch})
			r, _ := w.start()
			w.mustSend(r, "mail", Message{})

			time.Sleep(25 * time.Second)
			if got := r.Warnings(); got != nil {
				t.Errorf("%s, during what may be a failover: %q", name, got)
			}
			time.Sleep(90 * time.Second)
			if got := r.Warnings(); (got != nil) != c.reported || (c.reported && !strings.Contains(got[0].Text, "keeps failing")) {
				t.Errorf("%s: %q", name, got)
			}

			repaired.Store(true)
			time.Sleep(10 * time.Minute)
			if got := r.Warnings(); got != nil {
				t.Errorf("%s, after its delivery: %q", name, got)
			}
		})
	}
}
