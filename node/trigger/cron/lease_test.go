package cron

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
)

// record stores a run of the world's first schedule, as another node would.
func (w *world) record(t *testing.T, run schedule.Run) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s, err := schedule.Parse(&w.view.Desired.Functions["digest"].Live.Manifest.On[0])
	if err != nil {
		t.Fatal(err)
	}
	value, _ := json.Marshal(run)
	w.keys[(&storedRun{Run: run}).key(s.ID)] = kept{value, run.Slot.String() + run.Seen.String()}
}

func (w *world) expect(t *testing.T, started, completed int) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.late) != started || len(w.runs) != completed || w.overlaps > 0 {
		t.Errorf("%d runs started, %v completed, %d overlapped; want %d, %d and 0", len(w.late), w.runs, w.overlaps, started, completed)
	}
}

func TestRunOnPartitionedNodeIsCanceledBeforeNewPrimaryRepeatsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("a", perigee.Trigger{Cron: "0 1 * * *"})
		w.takes = func() time.Duration { return 2 * time.Minute }
		defer w.start(t, "a")(false)
		defer w.start(t, "b")(false)
		time.Sleep(time.Hour + time.Second)
		w.cutOff.Store(perigee.NodeID("a"))
		w.claimPrimary("b")
		time.Sleep(5 * time.Minute)
		w.expect(t, 2, 1)
	})
}

// The node that holds the lease writes times that are far in the past or in the future.
func TestRunIsTakenOverOnlyAfterItsNodeStopsRespondingDespiteClockSkew(t *testing.T) {
	for _, offset := range []time.Duration{-time.Hour, 24 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld("a", perigee.Trigger{Cron: "0 0 * * *"})
			run := schedule.Run{Slot: time.Now().UTC(), Node: "b", Seen: time.Now().Add(offset), Tries: 1}
			w.record(t, run)
			defer w.start(t, "a")(false)
			for range 10 {
				time.Sleep(schedule.Lease / 4)
				run.Seen = time.Now().Add(offset)
				w.record(t, run)
			}
			w.expect(t, 0, 0)
			time.Sleep(2 * schedule.Lease)
			w.expect(t, 1, 1)
		})
	}
}

func TestScheduleRecoversFromClockThatWasAhead(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, c := range map[string]struct {
		fault func(*testing.T, *world)
		runs  int
	}{
		"at the deploy": {func(_ *testing.T, w *world) { w.view.Desired.Functions["digest"].Live.Created = time.Now().Add(year) }, 3},
		"during runs": {func(t *testing.T, w *world) {
			for i := range maxStoredRuns {
				at := time.Now().UTC().Add(year + time.Duration(i)*time.Hour)
				w.record(t, schedule.Run{Slot: at, Seen: at, Ended: at})
			}
		}, 3},
		"but it is this clock that is behind": {func(t *testing.T, w *world) {
			at := time.Now().UTC().Add(year)
			w.record(t, schedule.Run{Slot: at, Seen: at, Ended: at})
			self := &perigee.Peer{}
			self.ClockOff = perigee.Offset(year)
			w.view.Observed.Nodes = map[perigee.NodeID]*perigee.Peer{"a": self}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld("a", perigee.Trigger{Cron: "0 * * * *"})
				c.fault(t, w)
				defer w.start(t, "a")(false)
				time.Sleep(3*time.Hour + time.Minute)
				w.expect(t, c.runs, c.runs)
			})
		})
	}
}

func TestScheduleContinuesAfterDatabaseIsReplacedDuringRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("a", perigee.Trigger{Cron: "0 * * * *"})
		w.takes = func() time.Duration { return time.Minute }
		defer w.start(t, "a")(false)
		time.Sleep(time.Hour + time.Second)
		w.mu.Lock()
		clear(w.keys)
		w.mu.Unlock()
		time.Sleep(time.Hour + 2*time.Minute)
		w.expect(t, 3, 2)
	})
}
