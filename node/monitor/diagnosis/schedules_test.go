package diagnosis

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/trigger/cron"
)

func TestFailedScheduleIsReportedUntilSuccessDeployOrNextDay(t *testing.T) {
	ran := time.Now()
	before, after := ran.Add(-time.Minute), ran.Add(time.Minute)
	live, other := &perigee.Revision{ID: "live"}, &perigee.Revision{ID: "other"}

	for name, c := range map[string]struct {
		failed   bool
		age      time.Duration
		timeline []perigee.Deployment
		want     int
	}{
		"failure":       {true, 23 * time.Hour, nil, 1},
		"success":       {false, time.Hour, nil, 0},
		"next day":      {true, 24 * time.Hour, nil, 0},
		"deploy":        {true, time.Hour, []perigee.Deployment{{Revision: live, At: after}, {Revision: other, At: before}}, 0},
		"new placement": {true, time.Hour, []perigee.Deployment{{Revision: live, At: after}, {Revision: live, At: before}}, 1},
	} {
		s := Snapshot{Now: ran.Add(c.age), View: viewOfManifests(resident("report"))}
		s.View.Desired.Functions["report"].Timeline = c.timeline
		s.Schedules = []cron.Stats{{Function: "report", LastRun: ran, LastFailed: c.failed}}
		if got := s.LocalProblems(); len(got) != c.want {
			t.Errorf("%s: got %+v, want %d problems", name, got, c.want)
		}
	}
}
