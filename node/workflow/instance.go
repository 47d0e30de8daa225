package workflow

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectdb"
	"github.com/perigee-edge/perigee/node/admin"
)

// maxPageBytes limits the records of the steps in one answer.
const maxPageBytes = 2 << 20

var errNoInstance = group.Errorf(http.StatusNotFound, "the instance does not exist")

// run, step and attempt are the parts of the records in history.ts that a description needs.
type (
	run struct {
		Status, PausedBy                 string
		Created, Confirmed, Ended, Wakes millis
		PausedFor                        millis
		Begun                            int
		Error                            *admin.WorkflowError
	}

	step struct {
		Type, Name, EventType, Result        string
		Count, Position, Pass, Interruptions int
		Started, Ended, Due                  millis
		IsLong, Sensitive                    bool
		Error                                *admin.WorkflowError
		Attempts                             []attempt

		size int // of its record
	}

	attempt struct {
		Number         int
		Started, Ended millis
		Error          *admin.WorkflowError
	}
)

// millis is a duration or a Unix time in milliseconds. As a time, 0 stands for none.
type millis float64

func (m millis) time() time.Time {
	if m == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(m)).UTC()
}

func decodeRecord(text []byte, record any) error {
	if err := json.Unmarshal(text[min(len(text), len(plainJSON)):], record); err != nil {
		return fmt.Errorf("decode a record of the instance: %w", err)
	}
	return nil
}

func describeInstance(r objectdb.Reader, request Request) (instance admin.WorkflowInstance, err error) {
	var state run
	if text := r.Get("run"); text != "" {
		err = decodeRecord([]byte(text), &state)
	}
	if err != nil {
		return instance, err
	}
	if state.Status == "" || state.Status == "deleted" {
		return instance, errNoInstance
	}

	instance = admin.WorkflowInstance{
		WorkflowSummary: state.summary(r),
		Params:          preview(r.Get("params")),
		Output:          preview(r.Get("output")),
		Offset:          request.Offset,
		Steps:           []admin.WorkflowStep{},
	}
	if request.Offset < 0 {
		instance.Offset = max(0, state.Begun+request.Offset)
	}
	r.Scan("event/", func([]byte) { instance.Events++ })

	// The keys are in the order of the steps' names, so any of them may belong to the page.
	var page []step
	r.Scan("step/", func(text []byte) {
		s := step{size: len(text)}
		err = cmp.Or(err, decodeRecord(text, &s))
		if s.Position == 0 {
			instance.Started = s.Started.time()
		}
		if s.Position >= instance.Offset && s.Position-instance.Offset < request.Limit {
			page = append(page, s)
		}
	})
	slices.SortFunc(page, func(a, b step) int { return cmp.Compare(a.Position, b.Position) })

	size := 0
	for _, s := range page {
		size += s.size
		if size > maxPageBytes {
			break
		}
		instance.Steps = append(instance.Steps, s.describe(&state))
	}
	return instance, err
}

func (state *run) summary(r objectdb.Reader) admin.WorkflowSummary {
	s := admin.WorkflowSummary{
		ID:        r.Name,
		Status:    state.Status,
		Created:   state.Created.time(),
		Ended:     state.Ended.time(),
		PausedBy:  state.PausedBy,
		StepCount: state.Begun,
		Error:     state.Error,
	}
	if state.Status == "waiting" {
		s.Wakes = state.Wakes.time()
	}

	// An instance stores the pause of a restore only when it next wakes.
	isActive := state.Ended == 0 && state.Status != "paused"
	if isActive && state.Confirmed < millis(r.RestoredAt) {
		markRestored(&s)
	}
	return s
}

func (s *step) describe(state *run) admin.WorkflowStep {
	d := admin.WorkflowStep{
		Name:          s.Name,
		Count:         s.Count,
		Type:          s.Type,
		Started:       s.Started.time(),
		Ended:         s.Ended.time(),
		EventType:     s.EventType,
		Error:         s.Error,
		Interruptions: s.Interruptions,
	}

	switch {
	case s.Ended != 0 && s.Error != nil:
		d.Status = "errored"
	case s.Ended != 0:
		d.Status = "complete"
	case state.Ended != 0:
		d.Status = "stopped"
	case s.Pass != 0:
		d.Status = "running"
	default:
		d.Status = "waiting"
		d.Wakes = (s.Due + state.PausedFor).time()
	}

	switch {
	case s.Result == "":
	case s.Sensitive:
		d.Output = "[REDACTED]"
	case s.IsLong: // the record has only the beginning
		d.Output = s.Result[len(plainJSON):] + "…"
	default:
		d.Output = preview(s.Result)
	}

	for _, a := range s.Attempts {
		d.AttemptCount = a.Number
		d.Attempts = append(d.Attempts, admin.WorkflowAttempt{Number: a.Number, Started: a.Started.time(), Ended: a.Ended.time(), Error: a.Error})
	}
	return d
}
