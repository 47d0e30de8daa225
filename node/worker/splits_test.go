package worker

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestTrafficSplitCountsDropRequestsOutsideTimeWindow(t *testing.T) {
	var m splitMeter
	start := time.Unix(1_800_000_000, 0)
	m.count("new", "a", true, true, start)
	m.count("new", "a", false, false, start.Add(4*time.Minute))
	m.count("new", "a", true, false, start.Add(5*time.Minute)) // reuses the first bucket
	one := perigee.RequestCounts{Requests: 1}
	want := perigee.SplitReport{
		Total:  perigee.SplitCounts{Live: one, Candidate: perigee.RequestCounts{Requests: 2, Errors: 1}},
		Recent: perigee.SplitCounts{Live: one, Candidate: one},
	}
	want.Phase, want.SinceChange = "a", want.Total
	if got := m.report("new", "a", start.Add(5*time.Minute)); got != want {
		t.Errorf("after 5 minutes: got %+v, want %+v", got, want)
	}
	want.Recent = perigee.SplitCounts{}
	if got := m.report("new", "a", start.Add(10*time.Minute)); got != want {
		t.Errorf("after 10 minutes: got %+v, want %+v", got, want)
	}
	want = perigee.SplitReport{Total: want.Total, Phase: "b"}
	if got := m.report("new", "b", start.Add(10*time.Minute)); got != want {
		t.Errorf("after a change: got %+v, want %+v", got, want)
	}
	if m.setReports(nil); len(m.byCandidate) > 0 {
		t.Error("the counts of a finished split were kept")
	}
}
