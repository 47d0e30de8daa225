package process

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

func TestWatchdogTellsAHungServerFromABusyOne(t *testing.T) {
	for name, c := range map[string]struct {
		owed, lost, responds bool
		probeTime            time.Duration
		stalled, hung        bool
	}{
		"idle":                            {probeTime: time.Hour},
		"long poll whose client has left": {owed: true, lost: true},
		"overloaded but responding":       {owed: true, lost: true, responds: true, probeTime: time.Hour},
		"long request whose client waits": {owed: true, probeTime: time.Hour, stalled: true},
		"short pause":                     {owed: true, lost: true, probeTime: hangTimeout / 2, stalled: true},
		"deadlock":                        {owed: true, lost: true, probeTime: time.Hour, stalled: true, hung: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			var w watchdog
			go func() {
				for backoff.Sleep(ctx, time.Second) {
					if c.responds {
						w.alive()
					}
					w.owed.Store(c.owed)
					w.lost.Store(c.lost)
				}
			}()
			var ever, now bool
			probe := func(ctx context.Context) { backoff.Sleep(ctx, c.probeTime) }
			hung := w.awaitHang(ctx, probe, func(stalled bool) { ever, now = ever || stalled, stalled })
			if hung != c.hung || ever != c.stalled || now {
				t.Errorf("%s: hung %v, ever stalled %v, still stalled %v", name, hung, ever, now)
			}
		})
	}
}
