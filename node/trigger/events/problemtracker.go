package events

import (
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
)

// This file decides which starts and ends of problems are reported to a function. It does no I/O and reads no
// clock. Package node/trigger/events stores the ProblemCursor as JSON in the receiver's state, and delivers the events.

const (
	// startDelay keeps quiet about elections and restarts, which are over in seconds.
	startDelay = 20 * time.Second
	// endDelay turns a problem that comes and goes into one incident.
	endDelay = 30 * time.Second
	// uncertainEndDelay applies while a node does not respond, because the list then lacks that node's problems.
	uncertainEndDelay = 5 * time.Minute

	// maxPending limits the size of the cursor. Further events follow in the next step.
	maxPending = 50
)

// The values of ProblemEvent.State.
const (
	ProblemStarted = "started"
	ProblemEnded   = "ended"
)

// ProblemEvent is the data of a dev.perigee.problem event.
type ProblemEvent struct {
	Incident string `json:"incident"` // the same for a start and its end
	State    string `json:"state"`
	admin.Problem
}

// ProblemObservation is the list of problems that a receiver may see at one moment.
type ProblemObservation struct {
	At       time.Time
	Problems []admin.Problem
	InScope  func(function string) bool
}

// ProblemCursor records what a receiver has been told.
type ProblemCursor struct {
	// Open has the incidents that have started and not ended, without their messages.
	Open []ProblemEvent `json:"open,omitempty"`
	// Pending events are stored before they are enqueued. The next primary could not derive them again, because the
	// problem may be over by then.
	Pending []ProblemEvent `json:"pending,omitempty"`
}

// condition identifies a problem over time. Messages cannot, because they contain counts and times, and the status
// groups functions differently as their number changes.
type condition struct {
	kind    admin.ProblemKind
	subject admin.Subject
}

func isAboutFunctions(p admin.Problem) bool {
	return len(p.Functions) > 0 && p.Subject.Node == "" && p.Subject.Region == ""
}

func conditionsOf(p admin.Problem) (list []condition) {
	if !isAboutFunctions(p) {
		return []condition{{p.Kind, p.Subject}}
	}
	for _, name := range p.Functions {
		list = append(list, condition{p.Kind, admin.Subject{Function: name}})
	}
	return list
}

// ProblemTracker measures how long problems have been present or absent. It is not stored, so a new primary measures again with
// its own clock. The zero value is ready to use.
type ProblemTracker struct {
	began time.Time
	seen  map[condition]sighting
}

type sighting struct{ first, last time.Time }

// Step returns the cursor that follows from the open incidents and an observation. It may be repeated with the same
// arguments if the result could not be stored.
func (t *ProblemTracker) Step(open []ProblemEvent, o ProblemObservation) ProblemCursor {
	t.observe(o)

	var next ProblemCursor
	t.endIncidents(&next, open, o)
	t.startIncidents(&next, o)
	return next
}

func (t *ProblemTracker) observe(o ProblemObservation) {
	if t.seen == nil {
		t.began, t.seen = o.At, map[condition]sighting{}
	}

	for _, p := range o.Problems {
		for _, c := range conditionsOf(p) {
			s := t.seen[c]
			if s.first.IsZero() {
				s.first = o.At
			}
			s.last = o.At
			t.seen[c] = s
		}
	}

	delay := o.endDelay()
	maps.DeleteFunc(t.seen, func(_ condition, s sighting) bool { return o.At.Sub(s.last) >= delay })
}

func (o ProblemObservation) endDelay() time.Duration {
	if slices.ContainsFunc(o.Problems, func(p admin.Problem) bool { return p.Kind == admin.ProblemNodeUnresponsive }) {
		return uncertainEndDelay
	}
	return endDelay
}

func (t *ProblemTracker) endIncidents(next *ProblemCursor, open []ProblemEvent, o ProblemObservation) {
	watchedLongEnough := o.At.Sub(t.began) >= o.endDelay()
	isRecent := func(c condition) bool { return !t.seen[c].last.IsZero() }

	for _, e := range open {
		// A key with a smaller scope may have deployed the receiver since.
		visible := slices.DeleteFunc(slices.Clone(e.Functions), func(name string) bool { return !o.InScope(name) })
		if isAboutFunctions(e.Problem) && len(visible) == 0 {
			continue
		}
		e.Functions = visible

		isOver := watchedLongEnough && !slices.ContainsFunc(conditionsOf(e.Problem), isRecent)
		if !isOver || len(next.Pending) == maxPending {
			next.Open = append(next.Open, e)
			continue
		}
		e.State, e.Message = ProblemEnded, fmt.Sprintf("the problem %s of %s has ended", e.Kind, label(e.Problem))
		next.Pending = append(next.Pending, e)
	}
}

func (t *ProblemTracker) startIncidents(next *ProblemCursor, o ProblemObservation) {
	reported := map[condition]admin.Severity{}
	markReported := func(p admin.Problem) {
		for _, c := range conditionsOf(p) {
			if reported[c] != admin.SeverityCritical {
				reported[c] = p.Severity
			}
		}
	}
	for _, e := range next.Open {
		markReported(e.Problem)
	}

	for _, p := range o.Problems {
		conditions := conditionsOf(p)
		due := slices.IndexFunc(conditions, func(c condition) bool {
			isKnown := reported[c] == p.Severity || reported[c] == admin.SeverityCritical
			return !isKnown && o.At.Sub(t.seen[c].first) >= startDelay
		})
		if due < 0 || len(next.Pending) == maxPending {
			continue
		}
		markReported(p)

		if p.Since.IsZero() {
			p.Since = t.seen[conditions[due]].first.UTC()
		}
		e := ProblemEvent{Incident: rand.Text(), State: ProblemStarted, Problem: p}
		next.Pending = append(next.Pending, e)
		e.Message = ""
		next.Open = append(next.Open, e)
	}
}

// label names the subject of a problem, such as "node fra-1" or "3 functions".
func label(p admin.Problem) string {
	switch {
	case isAboutFunctions(p) && len(p.Functions) > 1:
		return fmt.Sprintf("%d functions", len(p.Functions))
	case p.Subject == admin.Subject{} && len(p.Functions) == 0:
		return "the cluster"
	}
	return conditionsOf(p)[0].subject.String()
}
