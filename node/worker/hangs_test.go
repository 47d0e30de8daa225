package worker

import (
	"cmp"
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestHangingRevisionFailsItsCanary(t *testing.T) {
	for _, tt := range []struct {
		name            string
		good, slow      int
		leave, respond  time.Duration // when the slow requests lose their client or get a response; 0 = never
		explicitTimeout bool
		body            int64
		want            perigee.Canary
	}{
		{name: "the client stays", slow: 1, want: perigee.CanaryFailed},
		{name: "the clients give up", slow: 3, leave: time.Second, want: perigee.CanaryFailed},
		{name: "they give up before a timeout", slow: 3, leave: time.Second, explicitTimeout: true, want: perigee.CanaryFailed},
		{name: "one client gives up", slow: 1, leave: time.Second},
		{name: "most get a response", good: 4, slow: 3, leave: time.Second},
		{name: "the clients hardly wait", slow: 3, leave: time.Millisecond},
		{name: "slow responses", slow: 3, respond: hangTime - time.Second},
		{name: "the timeout allows it", slow: 3, explicitTimeout: true},
		{name: "uploads", slow: 3, body: -1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rev := &perigee.Revision{ID: "r"}
				rev.Manifest.Limits.Timeout, rev.Manifest.Limits.ExplicitTimeout = perigee.DefaultTimeout, tt.explicitTimeout
				tr := canariesIn(t, t.TempDir())
				tr.mustBegin(t, rev.ID)
				for range tt.good {
					tr.recordRequest(rev.ID, false)
				}
				for range tt.slow {
					ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(tt.leave, time.Hour))
					defer cancel()
					stop := tr.watchForHang(ctx, rev, &http.Request{ContentLength: tt.body})
					if end := tt.leave + tt.respond; end > 0 {
						time.AfterFunc(end+time.Millisecond, stop)
					}
				}
				time.Sleep(tr.duration + maxResponseWait)
				tr.finishDueCanaryRuns(time.Now())
				wantState(t, tr, rev.ID, tt.want)
			})
		})
	}
}
