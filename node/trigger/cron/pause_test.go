package cron

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// setPause replaces the function's pauses.
func (w *world) setPause(p perigee.Pause) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p.Kind, p.At = perigee.TriggerCron, time.Now()
	fn, d := *w.view.Desired.Functions["digest"], *w.view.Desired
	fn.Pauses = []perigee.Pause{p}
	d.Functions = map[string]*perigee.Function{"digest": &fn}
	w.view = &perigee.View{Desired: &d, Observed: w.view.Observed}
}

func TestResumedScheduleSkipsTheRunsOfItsPause(t *testing.T) {
	for target, want := range map[string][]int{
		"":             {10, 40},
		"/x":           {10, 40},
		"*/10 * * * *": {10, 40},
		"/other":       {10, 20, 30, 40},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			w := newWorld("a", perigee.Trigger{Cron: "*/10 * * * *", Path: "/x"})
			stopFirst := w.start(t, "a")
			time.Sleep(15 * time.Minute)
			w.setPause(perigee.Pause{Target: target})

			// The node that sees the resumption has never seen the schedule run.
			time.Sleep(10 * time.Minute)
			stopFirst(true)
			w.claimPrimary("b")
			stopSecond := w.start(t, "b")
			time.Sleep(10 * time.Minute)
			w.setPause(perigee.Pause{Target: target, Resumed: true})
			time.Sleep(10 * time.Minute)
			stopSecond(false)

			var minutes []int
			for _, text := range slices.Sorted(maps.Keys(w.runs)) {
				slot, _ := time.Parse(time.RFC3339, text)
				minutes = append(minutes, int(slot.Sub(began).Minutes()))
			}
			if !slices.Equal(minutes, want) {
				t.Errorf("with a pause of %q from minute 15 to 35, the schedule ran at %v, want %v", target, minutes, want)
			}
		})
	}
}
