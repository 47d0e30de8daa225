package peerlink

import (
	"testing"
	"time"
)

func TestOnlyLastingLagExtendsTimeouts(t *testing.T) {
	var s starvation
	for _, step := range []struct {
		ticks            int
		lag, least, most time.Duration
	}{
		{1, time.Minute, 0, 200 * ms},
		{100, 20 * ms, 0, 0},
		{12, 300 * ms, maxSlack, maxSlack},
		{20, 0, 0, 0},
	} {
		for range step.ticks {
			s.observe(step.lag)
		}
		if got := s.slack(); got < step.least || got > step.most {
			t.Errorf("%+v: the slack is %v", step, got)
		}
	}
}

func TestStarvedNodeTakesDetourOnlyAfterLongerSilence(t *testing.T) {
	for _, starved := range []bool{false, true} {
		simulate(t, func(t *testing.T, w *wan) {
			a, _, _ := w.triangle()
			w.heal()
			go func() { // no timer is late in fake time
				for starved {
					select {
					case <-t.Context().Done():
						return
					case <-time.After(pathTick / 2):
					}
					a.starvation.averageLag.Store(int64(maxLagSample))
				}
			}()
			stop := w.load(a, "b")
			defer stop()
			time.Sleep(3 * time.Second)
			w.cut("a", "b")
			time.Sleep(4 * time.Second)
			if n := len(a.Detours()); (n == 0) != starved {
				t.Errorf("starved: %v; %d detours after four seconds", starved, n)
			}
			time.Sleep(8 * time.Second)
			w.expectPath(a, "b", "r", 160*ms)
		})
	}
}
