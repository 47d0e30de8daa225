package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// WorkflowStatuses lists the statuses of a Workflow's instances. The last three are final.
var WorkflowStatuses = []string{"queued", "running", "waiting", "waitingForPause", "paused", "complete", "errored", "terminated"}

// WorkflowCounts has the number of a Workflow's instances.
type WorkflowCounts struct {
	Counts   map[string]int `json:"counts"`   // by status
	Restored int            `json:"restored"` // those that a restore has paused
}

// WorkflowPage is a part of a Workflow's instances, newest first.
type WorkflowPage struct {
	Instances []WorkflowSummary `json:"instances"`
	Next      string            `json:"next,omitempty"` // the parameter after for the next page; "" on the last one
}

// WorkflowSummary describes an instance without its steps.
type WorkflowSummary struct {
	ID        string         `json:"id"`
	Status    string         `json:"status"`
	Created   time.Time      `json:"created"`
	Ended     time.Time      `json:"ended,omitzero"`
	Wakes     time.Time      `json:"wakes,omitzero"`      // the end of its earliest wait
	PausedBy  string         `json:"paused_by,omitempty"` // "user" or "restore"
	StepCount int            `json:"step_count"`          // it can lag behind in a WorkflowPage
	Error     *WorkflowError `json:"error,omitempty"`
}

// IsRestored reports whether a restore has paused the instance.
func (s WorkflowSummary) IsRestored() bool { return s.PausedBy == "restore" }

// WorkflowError is the exception of an instance or of an attempt.
type WorkflowError struct {
	Name    string `json:"name"`
	Message string `json:"message"`
}

func (e *WorkflowError) String() string { return e.Name + ": " + e.Message }

// WorkflowInstance describes an instance with some of its steps. Parameters and results are JSON, unless they are cut off.
type WorkflowInstance struct {
	WorkflowSummary
	Params  string         `json:"params,omitempty"`
	Output  string         `json:"output,omitempty"`
	Started time.Time      `json:"started,omitzero"` // when its first step began, which a restart renews
	Events  int            `json:"events,omitempty"` // those that no step has taken yet
	Offset  int            `json:"offset"`           // the number of steps before Steps
	Steps   []WorkflowStep `json:"steps"`
}

// Began returns when the instance's latest run began, as far as that is known.
func (i WorkflowInstance) Began() time.Time { return cmp.Or(i.Started, i.Created) }

// WorkflowStep describes a step that an instance has reached.
type WorkflowStep struct {
	Name      string         `json:"name"`
	Count     int            `json:"count"`  // tells apart the steps with one name and type, from 1
	Type      string         `json:"type"`   // "do", "sleep" or "waitForEvent"
	Status    string         `json:"status"` // "running", "waiting", "complete", "errored", or "stopped" by the end of its instance or outer step
	Started   time.Time      `json:"started"`
	Ended     time.Time      `json:"ended,omitzero"`
	Wakes     time.Time      `json:"wakes,omitzero"` // the end of the wait, or the time of the next attempt; zero if it only waits to start
	EventType string         `json:"event_type,omitempty"`
	Output    string         `json:"output,omitempty"`
	Error     *WorkflowError `json:"error,omitempty"`

	AttemptCount  int               `json:"attempt_count"`
	Interruptions int               `json:"interruptions"`      // by failovers and deploys
	Attempts      []WorkflowAttempt `json:"attempts,omitempty"` // the last ten
}

// Label returns the step's name, with its count if the name was used before.
func (s WorkflowStep) Label() string {
	if s.Count > 1 {
		return fmt.Sprintf("%s (%d)", s.Name, s.Count)
	}
	return s.Name
}

// WorkflowAttempt is one run of a step's callback.
type WorkflowAttempt struct {
	Number  int            `json:"number"`
	Started time.Time      `json:"started"`
	Ended   time.Time      `json:"ended,omitzero"`
	Error   *WorkflowError `json:"error,omitempty"`
}

// WorkflowCommand has the arguments of a command to an instance.
type WorkflowCommand struct {
	Params  json.RawMessage  `json:"params,omitempty"`  // of create
	Type    string           `json:"type,omitempty"`    // of event
	Payload json.RawMessage  `json:"payload,omitempty"` // of event
	From    *WorkflowStepRef `json:"from,omitempty"`    // of restart; nil = from the start
}

// WorkflowStepRef names a step. Count is 1 by default, and Type "do".
type WorkflowStepRef struct {
	Name  string `json:"name"`
	Count int    `json:"count,omitempty"`
	Type  string `json:"type,omitempty"`
}

func workflowPath(function, workflow string) string {
	return "/v1/workflows/" + url.PathEscape(function) + "/" + url.PathEscape(workflow)
}

// WorkflowCounts counts the instances of a Workflow.
func (c *Client) WorkflowCounts(ctx context.Context, function, workflow string) (WorkflowCounts, error) {
	return c.get[WorkflowCounts](ctx, workflowPath(function, workflow))
}

// WorkflowInstances lists instances. The query takes status, after and limit.
func (c *Client) WorkflowInstances(ctx context.Context, function, workflow string, query url.Values) (WorkflowPage, error) {
	return c.get[WorkflowPage](ctx, workflowPath(function, workflow)+"/instances?"+query.Encode())
}

// ErrNoInstance matches the error of WorkflowInstance if there is no such instance or Workflow.
var ErrNoInstance = errors.New("no such instance")

type noInstanceError struct{ error }

func (noInstanceError) Is(target error) bool { return target == ErrNoInstance }

// WorkflowInstance describes an instance with up to 1,000 steps from an offset. A negative offset counts from the end.
func (c *Client) WorkflowInstance(ctx context.Context, function, workflow, id string, offset int) (instance WorkflowInstance, err error) {
	query := url.Values{"id": {id}, "offset": {strconv.Itoa(offset)}}
	resp, err := c.do(ctx, http.MethodGet, workflowPath(function, workflow)+"/instance?"+query.Encode(), nil)
	if err != nil {
		return instance, err
	}
	defer resp.Body.Close()

	instance, err = c.decode[WorkflowInstance](resp)
	if resp.StatusCode == http.StatusNotFound {
		err = noInstanceError{err}
	}
	return instance, err
}

// ResumeUnlistedInstances lets the instances that a restore has paused continue when they next report to the index. A restored
// index lacks the newest instances, so call this before you list and resume the others.
func (c *Client) ResumeUnlistedInstances(ctx context.Context, function, workflow string) error {
	_, err := c.post[WorkflowCounts](ctx, workflowPath(function, workflow)+"/resume-restored", nil)
	return err
}

// ControlWorkflow sends an instance one of the commands create, event, pause, resume, terminate, restart and delete.
func (c *Client) ControlWorkflow(ctx context.Context, function, workflow, id, command string, args WorkflowCommand) (after WorkflowSummary, _ error) {
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	encoder.SetEscapeHTML(false) // an escape has six bytes, which count towards the node's limit
	if err := encoder.Encode(args); err != nil {
		return after, err
	}
	return c.post[WorkflowSummary](ctx, workflowPath(function, workflow)+"/"+url.PathEscape(command)+"?id="+url.QueryEscape(id), &body)
}
