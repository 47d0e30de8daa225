package trigger

import (
	"fmt"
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

// PlanResume returns the pauses to begin, and then those to end, so that the triggers which want selects run again and all
// other paused triggers stay paused. A pause that selects more than want is replaced by pauses of its other triggers.
func PlanResume(triggers []Trigger, active []perigee.Pause, want perigee.Pause) (begin, end []perigee.Pause, err error) {
	var remaining []perigee.Pause
	for _, p := range active {
		isNamed := p.Kind == want.Kind && (want.Target == "" || want.Target == p.Target) // its trigger may have been removed
		if isNamed || slices.ContainsFunc(triggers, func(t Trigger) bool { return t.CoveredBy(p) && t.CoveredBy(want) }) {
			end = append(end, p)
		} else {
			remaining = append(remaining, p)
		}
	}

	mustRun := func(t Trigger) bool { return t.CoveredBy(want) || !slices.ContainsFunc(active, t.CoveredBy) }
	for _, t := range triggers {
		if mustRun(t) || slices.ContainsFunc(remaining, t.CoveredBy) || slices.ContainsFunc(begin, t.CoveredBy) {
			continue
		}
		candidates := slices.DeleteFunc(t.possiblePauses(), func(p perigee.Pause) bool {
			return slices.ContainsFunc(triggers, func(other Trigger) bool { return mustRun(other) && other.CoveredBy(p) })
		})
		if len(candidates) == 0 {
			return nil, nil, fmt.Errorf("%s cannot stay paused on its own", t.possiblePauses()[0].Subject())
		}
		begin = append(begin, candidates[0])
	}
	return begin, end, nil
}

// possiblePauses returns the pauses that name the trigger. Each may select other triggers too.
func (t Trigger) possiblePauses() []perigee.Pause {
	if t.Cron == "" {
		return []perigee.Pause{{Kind: perigee.TriggerQueue, Target: t.QueueName}}
	}
	return []perigee.Pause{
		{Kind: perigee.TriggerCron, Target: t.Where()},
		{Kind: perigee.TriggerCron, Target: strings.Join(strings.Fields(t.Cron), " ")},
	}
}
