package workflow

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

const (
	// maxPageBytes limits the records of the steps in one answer.
	maxPageBytes = 2 << 20
	// outermost is the Outer of a step that run() itself has called.
	outermost = -1
)

var errNoInstance = group.Errorf(http.StatusNotFound, "the instance does not exist")

// run, step and attempt are the parts of the records in history.ts that a description needs.
type (
	run struct {
		Status, PausedBy                 string
		Created, Confirmed, Ended, Wakes millis
		PausedFor                        millis
		Begun, Passes                    int
		Error                            *admin.WorkflowError
	}

	step struct {
		Type, Name, EventType, Result        string
		Count, Position, Pass, Interruptions int
		Outer                                int // the position of its outer step, or outermost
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
	all := outline{}
	r.Scan("step/", func(text []byte) {
		s := step{Outer: outermost, size: len(text)}
		err = cmp.Or(err, decodeRecord(text, &s))
		all[s.Position] = outlineEntry{s.Outer, s.Ended}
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
		instance.Steps = append(instance.Steps, s.describe(&state, all.endOfOuter(s.Position)))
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

// outline has the steps of an instance by their position.
type outline map[int]outlineEntry

type outlineEntry struct {
	outer int
	ended millis
}

// endOfOuter returns when the nearest finished step around the one at a position has ended, or 0 if there is none.
func (o outline) endOfOuter(position int) millis {
	for {
		outer := o[position].outer
		if outer == outermost || outer >= position { // an outer step begins first
			return 0
		}
		if ended := o[outer].ended; ended != 0 {
			return ended
		}
		position = outer
	}
}

func (s *step) describe(state *run, outerEnded millis) admin.WorkflowStep {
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

	// A callback that is running can outlast its outer step, but nothing calls it again.
	isAbandoned := outerEnded != 0 && s.Pass != state.Passes

	switch {
	case s.Ended != 0 && s.Error != nil:
		d.Status = "errored"
	case s.Ended != 0:
		d.Status = "complete"
	case isAbandoned:
		d.Status = "stopped"
		d.Ended = outerEnded.time()
	case state.Ended != 0:
		d.Status = "stopped"
	case s.Pass != 0:
		d.Status = "running"
	case s.Due == 0: // a deploy or a pause has kept it from starting
		d.Status = "waiting"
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
