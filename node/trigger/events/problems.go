package events

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/trigger/queue"
)

// problemSource produces the problem events of one trigger.
type problemSource struct {
	runner  *Runner
	tracker ProblemTracker
}

// poll is an eventSource whose position is a ProblemCursor. One call puts new events into the position, and the
// next one returns them.
func (s *problemSource) poll(ctx context.Context, j eventSubscription, position string) (list []queue.Message, next string, more bool, err error) {
	var cursor ProblemCursor
	if position != "" {
		if err := json.Unmarshal([]byte(position), &cursor); err != nil {
			return nil, position, false, fmt.Errorf("invalid event cursor: %w", err)
		}
	}

	for _, e := range cursor.Pending {
		m, err := newProblemMessage(&j.trigger.Trigger, j.function, e, time.Now())
		if err != nil {
			return nil, position, false, err
		}
		list = append(list, m)
	}
	cursor.Pending = nil

	if receiver := s.runner.cfg.Triggers(j.function).ServingRevision; receiver != nil {
		if o, ok := s.runner.cfg.Problems(ctx, receiver); ok {
			cursor = s.tracker.Step(cursor.Open, o)
		}
	}
	text, err := json.Marshal(cursor)
	return list, string(text), len(cursor.Pending) > 0, err
}

func newProblemMessage(t *perigee.Trigger, function string, e ProblemEvent, at time.Time) (queue.Message, error) {
	return newEventMessage(t, function, e.Incident+"-"+e.State, string(e.Kind), at, e)
}
