package perigee

import (
	"cmp"
	"fmt"
	"time"
)

// Pause stops some of a function's schedules or queues. It is not part of a revision, so it outlasts deploys.
type Pause struct {
	Kind string `json:"kind"` // TriggerCron or TriggerQueue
	// Target is the path or the expression of schedules, or the name of a queue. "" selects all of the kind.
	Target  string `json:"target,omitempty"`
	Resumed bool   `json:"resumed,omitempty"` // the pause has ended, and the fields below describe its end

	At         time.Time `json:"at"`
	Author     KeyID     `json:"author"`
	AuthorName string    `json:"author_name,omitempty"` // name of the author's key, if it has one
}

// Subject names the paused triggers, such as `all schedules` or `queue "mail"`.
func (p Pause) Subject() string {
	noun := "queue"
	if p.Kind == TriggerCron {
		noun = "schedule"
	}
	if p.Target == "" {
		return "all " + noun + "s"
	}
	return fmt.Sprintf("%s %.200q", noun, p.Target)
}

// By returns the name of the author's key, or its ID if it has no name.
func (p Pause) By() string { return cmp.Or(p.AuthorName, string(p.Author)) }

// ActivePauses returns the pauses that have not been resumed.
func (fn *Function) ActivePauses() (active []Pause) {
	for _, p := range fn.Pauses {
		if !p.Resumed {
			active = append(active, p)
		}
	}
	return active
}
