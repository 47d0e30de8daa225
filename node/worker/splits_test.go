package worker

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestTrafficSplitCountsDropRequestsOutsideTimeWindow(t *testing.T) {
	var m splitMeter
	start := time.Unix(1_800_000_000, 0)
	m.count("new", "a", 1, true, true, start)
	m.count("new", "a", 1, false, false, start.Add(4*time.Minute))
	m.count("new", "a", 1, true, false, start.Add(5*time.Minute)) // reuses the first bucket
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

func TestSplitMeterLimitsErrorsOfOneClient(t *testing.T) {
	for name, c := range map[string]struct{ clients, failing, want uint64 }{
		"one of many": {30, 1, errorsAlwaysCounted}, "two of many": {30, 2, 60}, "the only client": {1, 1, 30},
	} {
		var m splitMeter
		now := time.Unix(1_800_000_000, 0)
		for client := range c.clients {
			m.count("new", "a", client, true, false, now)
		}
		for i := range 30 * c.failing {
			m.count("new", "a", i%c.failing, true, true, now)
		}
		got, want := m.report("new", "a", now), perigee.RequestCounts{Requests: c.clients + c.want, Errors: c.want}
		if got.SinceChange.Candidate != want || got.Recent.Candidate != want || got.Total.Candidate.Errors != 30*c.failing {
			t.Errorf("%s: got %+v, want %+v to be compared, and all errors in the total", name, got, want)
		}
	}
}
