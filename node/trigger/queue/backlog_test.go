package queue

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

func TestQueueIsReportedOnlyWhileManyMessagesAreOverdueAndDoNotShrink(t *testing.T) {
	delayed := func(n int, by time.Duration) []Message { return slices.Repeat([]Message{{Delay: by}}, n) }
	for name, c := range map[string]struct {
		messages []Message
		each     time.Duration
		arrivals int // in 10 seconds
		behind   bool
	}{
		"slow consumer":        {delayed(24, 0), 10 * time.Second, 2, true},
		"constant backlog":     {delayed(24, 0), 10 * time.Second, 1, true},
		"stuck consumer":       {delayed(12, 0), 2 * time.Minute, 0, true},
		"overdue delayed ones": {delayed(24, time.Second), 10 * time.Second, 2, true},
		"shrinking backlog":    {delayed(24, 0), 10 * time.Second, 0, false},
		"draining burst":       {delayed(80, 0), 2 * time.Second, 1, false},
		"recently due":         {delayed(24, 50*time.Second), 10 * time.Second, 0, false},
		"few long jobs":        {append(delayed(24, time.Hour), delayed(3, 0)...), 80 * time.Second, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) { backoff.Sleep(r.Context(), c.each) }, perigee.Trigger{Queue: "mail", Concurrency: 1})
			r, _ := w.start()
			w.mustSend(r, "mail", c.messages...)

			time.Sleep(5 * time.Second)
			for range 9 {
				for range c.arrivals {
					w.mustSend(r, "mail", Message{})
				}
				time.Sleep(10 * time.Second)
				if got := r.Warnings(); got != nil && !c.behind {
					t.Errorf("%s: %q", name, got)
				}
			}
			got := r.Warnings()
			if (got != nil) != c.behind || (c.behind && (got[0].Function != "digest" || !strings.Contains(got[0].Text, "s behind"))) {
				t.Errorf("%s: %q", name, got)
			}
			time.Sleep(30 * time.Minute)
			if got := r.Warnings(); got != nil {
				t.Errorf("%s, after the last delivery: %q", name, got)
			}
		})
	}
}

func TestShrinkingBacklogIsReportedIfItWillNotBeGoneSoon(t *testing.T) {
	for name, c := range map[string]struct {
		messages   int
		each       time.Duration
		hangsAfter time.Duration
	}{
		"the consumer hangs halfway": {100, 2 * time.Second, 70 * time.Second},
		"it takes hours":             {800, 10 * time.Second, time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) {
				if time.Since(start) > c.hangsAfter {
					backoff.Sleep(r.Context(), 5*time.Minute)
				}
				backoff.Sleep(r.Context(), c.each)
			}, perigee.Trigger{Queue: "mail", Concurrency: 1})
			r, _ := w.start()
			for range c.messages / 50 {
				w.mustSend(r, "mail", make([]Message, 50)...)
			}

			time.Sleep(3 * time.Minute)
			if got := r.Warnings(); len(got) != 1 || !strings.Contains(got[0].Text, "s behind") {
				t.Errorf("%s: %q", name, got)
			}
		})
	}
}
