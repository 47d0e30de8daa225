package perigee

import (
	"iter"
	"reflect"
	"slices"
	"time"
)

const (
	// RuleChangeGrace is how long a node that a new hard rule excludes may take to finish its requests and hand over its
	// state. Each node measures it on its monotonic clock, from the arrival of the change.
	RuleChangeGrace = 30 * time.Second
	// ruleChangeMemory is how long a change is remembered at least, so that a command can wait for its completion.
	ruleChangeMemory = 10 * time.Minute
)

// RuleChanges is an immutable list of the changes to hard placement rules that this process has seen recently. A nil
// pointer is an empty list.
type RuleChanges struct{ list []ruleChange }

type ruleChange struct {
	function string
	before   *Policy
	at       time.Time
}

// With returns the list after the desired state has changed.
func (c *RuleChanges) With(before, after *Desired, now time.Time) *RuleChanges {
	var list []ruleChange
	if c != nil {
		list = slices.DeleteFunc(slices.Clone(c.list), func(r ruleChange) bool {
			return now.Sub(r.at) > ruleChangeMemory || after.Functions[r.function] == nil
		})
	}
	for name, fn := range after.Functions {
		if old := before.Functions[name]; old != nil && old != fn && !sameHardRules(old.Policy(), fn.Policy()) {
			list = append(list, ruleChange{name, old.Policy(), now})
		}
	}
	if len(list) == 0 {
		return nil
	}
	return &RuleChanges{list}
}

func sameHardRules(a, b *Policy) bool {
	return slices.Equal(a.Residency, b.Residency) && slices.Equal(a.Pin, b.Pin) && slices.Equal(a.PinExempt, b.PinExempt) &&
		slices.Equal(a.Forbid, b.Forbid) && reflect.DeepEqual(a.Callers, b.Callers)
}

// Has reports whether the list has a change to a function.
func (c *RuleChanges) Has(function string) bool {
	return c != nil && slices.ContainsFunc(c.list, func(r ruleChange) bool { return r.function == function })
}

// InGrace returns the policies of a function that were replaced within RuleChangeGrace.
func (c *RuleChanges) InGrace(function string, now time.Time) iter.Seq[*Policy] {
	return func(yield func(*Policy) bool) {
		if c == nil {
			return
		}
		for _, r := range c.list {
			if r.function == function && now.Sub(r.at) < RuleChangeGrace && !yield(r.before) {
				return
			}
		}
	}
}
