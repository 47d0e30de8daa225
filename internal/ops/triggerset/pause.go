package triggerset

import (
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// CoveredBy reports whether a pause, resumed or not, selects the trigger.
func (t Trigger) CoveredBy(p perigee.Pause) bool {
	if t.Cron != "" {
		hasExpression := slices.Equal(strings.Fields(p.Target), strings.Fields(t.Cron))
		return p.Kind == perigee.TriggerCron && (p.Target == "" || p.Target == t.Where() || hasExpression)
	}

	// A deploy can add or remove the suffix of perigee.Trigger.UniqueQueueName.
	shortName, _, _ := strings.Cut(t.QueueName, "~")
	shortTarget, _, _ := strings.Cut(p.Target, "~")
	hasName := p.Target == t.QueueName || p.Target == shortName || shortTarget == t.QueueName
	return p.Kind == perigee.TriggerQueue && (p.Target == "" || hasName)
}

// Pause returns the pause that stops a schedule, or the deliveries from a trigger's queue. It returns nil if there is none.
func (s FunctionTriggers) Pause(t Trigger) *perigee.Pause {
	if s.fn == nil {
		return nil
	}
	for _, p := range s.fn.Pauses {
		if !p.Resumed && t.CoveredBy(p) {
			return &p
		}
	}
	return nil
}

// QueuePause is Pause for a queue, which need not have a trigger.
func (s FunctionTriggers) QueuePause(name string) *perigee.Pause {
	return s.Pause(Trigger{QueueName: name})
}

// ResumedAt returns when the trigger's last pause ended, or the zero time.
func (s FunctionTriggers) ResumedAt(t Trigger) (at time.Time) {
	if s.fn == nil {
		return at
	}
	for _, p := range s.fn.Pauses {
		if p.Resumed && t.CoveredBy(p) {
			at = p.At
		}
	}
	return at
}
