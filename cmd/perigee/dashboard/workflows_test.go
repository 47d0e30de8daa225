package dashboard

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/browser"
	"github.com/perigee-edge/perigee/internal/test/poll"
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

func (c *fakeCluster) WorkflowInstance(_ context.Context, _, _, id string, _ int) (admin.WorkflowInstance, error) {
	if id != "1001" {
		return admin.WorkflowInstance{}, admin.ErrNoInstance
	}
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
	rows := newTimeline("order", result[*admin.WorkflowInstance]{Value: new(fakeInstance(start, "charge")), OK: true}, start.Add(100*time.Second)).Rows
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

// busyWorkflow has the instances Job-0 to Job-N, which have been restarted and have long values.
type busyWorkflow struct {
	*fakeCluster
	count   atomic.Int64
	grows   bool // each list has two more instances
	deleted atomic.Bool
}

func newBusyWorkflow(instances int64) *busyWorkflow {
	c := &busyWorkflow{fakeCluster: newFakeCluster(1, 2)}
	c.count.Store(instances)
	return c
}

func (c *busyWorkflow) WorkflowInstances(_ context.Context, _, _ string, query url.Values) (page admin.WorkflowPage, _ error) {
	if c.grows {
		c.count.Add(2)
	}
	next := int(c.count.Load())
	if after := query.Get("after"); after != "" {
		next, _ = strconv.Atoi(strings.TrimPrefix(after, "before "))
	}

	for ; next > 0 && len(page.Instances) < shownInstances; next-- {
		page.Instances = append(page.Instances, admin.WorkflowSummary{ID: fmt.Sprint("Job-", next-1), Status: "running", Created: time.Now()})
	}
	if next > 0 {
		page.Next = fmt.Sprint("before ", next)
	}
	return page, nil
}

func (c *busyWorkflow) WorkflowInstance(_ context.Context, function, _, id string, _ int) (admin.WorkflowInstance, error) {
	if function != "search" || !strings.HasPrefix(id, "Job-") || c.deleted.Load() {
		return admin.WorkflowInstance{}, admin.ErrNoInstance
	}

	started := time.Now().Add(-time.Hour)
	instance := fakeInstance(started, "charge")
	instance.ID, instance.Status = id, "errored"
	instance.Created, instance.Started, instance.Ended = started.AddDate(0, 0, -3), started, started.Add(55*time.Second)
	instance.Params = strings.Repeat("p", 3000)
	instance.Error = &admin.WorkflowError{Name: "Error", Message: strings.Repeat("long ", 1000)}
	instance.Steps[0].AttemptCount = 31
	return instance, nil
}

func (c *busyWorkflow) Logs(ctx context.Context, _ string, _ admin.LogsQuery, event func(admin.LogEvent) error) error {
	for request, text := range map[string]string{"a1": "[order/Job-7] charging", "b2": "[GET/cart] served"} {
		event(admin.LogEvent{Line: &admin.LogLine{Request: request, Text: text}})
	}
	event(admin.LogEvent{CaughtUp: true})
	return c.holdStream(ctx)
}

func (s *testServer) expectLink(path, target string) {
	s.t.Helper()
	if _, body := s.do("GET", path); !strings.Contains(body, `href="`+target+`"`) {
		s.t.Errorf("%s has no link to %s:\n%s", path, target, body)
	}
}

func TestOldInstanceIsFoundByPagingAndByItsID(t *testing.T) {
	s := serve(t, newBusyWorkflow(61), Config{})
	const tab, oldest = "/functions/search/workflows", "/functions/search/workflows/order/Job-0"
	s.expectLink(tab, tab+"?page=order&#43;before&#43;11")
	s.expect(tab+"?page=order+before+11", "11 instances on this page Newest")
	s.expectLink(tab+"?page=order+before+11", oldest)
	s.expectLink(tab+"?id=Job-0", oldest)
	s.expect(tab+"?id=nobody", "No matching instances")

	for text, want := range map[string]string{"Job-0": oldest, "nobody": "/functions?q=nobody", refusedID: "/requests/" + refusedID} {
		if resp, _ := s.do("GET", "/search?q="+text); resp.Header.Get("Location") != want {
			t.Errorf("%s leads to %s, want %s", text, resp.Header.Get("Location"), want)
		}
	}
}

func TestInstancePageDescribesLatestRunUntilInstanceIsDeleted(t *testing.T) {
	c := newBusyWorkflow(1)
	s := serve(t, c, Config{})
	const path = "/functions/search/workflows/order/Job-0"
	s.expect(path, " Ended ", "Time 55", "courier waitForEvent Waiting – +50", "29 earlier attempts not kept", "ppp…")

	c.deleted.Store(true)
	poll.Until(t, "the instance to be missing", func() bool {
		s.expire()
		resp, body := s.do("GET", path)
		return resp.StatusCode == http.StatusNotFound && !strings.Contains(body, "ppp")
	})
}

func TestLogLinesAndProblemsLeadToInstances(t *testing.T) {
	s := serve(t, newBusyWorkflow(1), Config{})
	s.expectLink("/functions/search/logs", "/functions/search/workflows/order/Job-7")
	s.expectLink("/functions/search/logs", "/requests/b2")

	failing := admin.Problem{Kind: admin.ProblemWorkflowFailing, Severity: admin.SeverityWarning, Subject: admin.Subject{Function: "search"}}
	serve(t, withProblems{newFakeCluster(1, 2), []admin.Problem{failing}}, Config{}).expectLink("/", "/functions/search/workflows?status=errored")
}

func TestInstancesStayUsableInBrowser(t *testing.T) {
	browser.Need(t)
	c := newBusyWorkflow(3)
	c.grows = true
	browser.Run(t, "workflows.mjs", serve(t, c, Config{}).Link())
}
