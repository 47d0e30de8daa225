package dashboard

import (
	"context"
	"math"
	"net/url"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
)

func (c *fakeCluster) WorkflowCounts(context.Context, string, string) (admin.WorkflowCounts, error) {
	return admin.WorkflowCounts{Counts: map[string]int{"waiting": 1, "paused": 1, "errored": 1}, Restored: 1}, c.call()
}

func (c *fakeCluster) WorkflowInstances(context.Context, string, string, url.Values) (admin.WorkflowPage, error) {
	created := time.Now().Add(-time.Hour)
	return admin.WorkflowPage{Instances: []admin.WorkflowSummary{
		{ID: "1003", Status: "errored", Created: created, Ended: created.Add(time.Second), Error: &admin.WorkflowError{Name: "Error", Message: c.text}},
		{ID: "1002", Status: "paused", Created: created, PausedBy: "restore"},
		{ID: "1001", Status: "waiting", Created: created, Wakes: created.AddDate(0, 0, 2)},
	}}, c.call()
}

func (c *fakeCluster) WorkflowInstance(context.Context, string, string, string, int) (admin.WorkflowInstance, error) {
	return fakeInstance(time.Now().Add(-100*time.Second), c.text), c.call()
}

// fakeInstance has a step that failed from 0 to 10 s and succeeded from 30 to 50 s, an instant one, and then a wait.
func fakeInstance(start time.Time, text string) admin.WorkflowInstance {
	at := func(seconds time.Duration) time.Time { return start.Add(seconds * time.Second) }
	return admin.WorkflowInstance{
		WorkflowSummary: admin.WorkflowSummary{ID: "1001", Status: "waiting", Created: start, StepCount: 3},
		Params:          text,
		Steps: []admin.WorkflowStep{
			{Name: text, Type: "do", Status: "complete", Started: at(0), Ended: at(50), Output: text, AttemptCount: 2, Attempts: []admin.WorkflowAttempt{
				{Number: 1, Started: at(0), Ended: at(10), Error: &admin.WorkflowError{Name: "Error", Message: text}},
				{Number: 2, Started: at(30), Ended: at(50)},
			}},
			{Name: "label", Type: "do", Status: "complete", Started: at(50), Ended: at(50), AttemptCount: 1, Attempts: []admin.WorkflowAttempt{
				{Number: 1, Started: at(50), Ended: at(50)},
			}},
			{Name: "courier", Type: "waitForEvent", Status: "waiting", Started: at(50), Wakes: at(86400), EventType: text},
		},
	}
}

func TestTimelineDrawsAttemptsToScaleAndKeepsInstantStepsVisible(t *testing.T) {
	start := time.Now()
	rows := newTimeline("order", result[admin.WorkflowInstance]{Value: fakeInstance(start, "charge")}, start.Add(100*time.Second)).Rows
	for _, tt := range []struct {
		got      timelineBar
		x, width float64
		class    string
	}{
		{rows[0].Bars[0], 0, 0.5, "wait"},
		{rows[0].Bars[1], 0, 0.1, "bad"},
		{rows[0].Bars[2], 0.3, 0.2, "c0"},
		{rows[1].Bars[1], 0.5, 0.008, "c0"},
		{rows[2].Bars[0], 0.5, 0.5, "wait"}, // it ends now, and not at its timeout
	} {
		if math.Abs(tt.got.X-tt.x)+math.Abs(tt.got.Width-tt.width) > 1e-9 || tt.got.Class != tt.class {
			t.Errorf("got %+v, want %s from %v with the width %v", tt.got, tt.class, tt.x, tt.width)
		}
	}
}
