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

func TestQueueIsReportedOnlyWhileManyMessagesAreOverdue(t *testing.T) {
	delayed := func(n int, by time.Duration) []Message { return slices.Repeat([]Message{{Delay: by}}, n) }
	for name, c := range map[string]struct {
		messages []Message
		each     time.Duration
		behind   bool
	}{
		"slow consumer":        {delayed(24, 0), 10 * time.Second, true},
		"overdue delayed ones": {delayed(24, time.Second), 10 * time.Second, true},
		"recently due":         {delayed(24, 50*time.Second), 10 * time.Second, false},
		"few long jobs":        {append(delayed(24, time.Hour), delayed(3, 0)...), 80 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) { backoff.Sleep(r.Context(), c.each) }, perigee.Trigger{Queue: "mail", Concurrency: 1})
			r, _ := w.start()
			w.mustSend(r, "mail", c.messages...)

			time.Sleep(95 * time.Second)
			got := r.Warnings()
			if (got != nil) != c.behind || (c.behind && (got[0].Function != "digest" || !strings.Contains(got[0].Text, "s behind"))) {
				t.Errorf("%s: %q", name, got)
			}
			time.Sleep(4 * time.Minute)
			if got := r.Warnings(); got != nil {
				t.Errorf("%s, after the last delivery: %q", name, got)
			}
		})
	}
}
