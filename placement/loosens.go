package placement

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
)

// Loosens returns a hard rule of original that p lacks or weakens, or "" if there is none. It
// compares each rule with its counterpart, so the answer also holds for nodes that join later.
func Loosens(p, original *perigee.Policy, regions *perigee.Regions) (rule string) {
	widens := func(list, limit []string) bool {
		return len(limit) > 0 && (len(list) == 0 || !coversAll(limit, list, regions))
	}
	newExemption := func(e string) bool { return !slices.Contains(original.PinExempt, e) }
	switch {
	case widens(p.Residency, original.Residency):
		return fmt.Sprintf("residency = %q", original.Residency)
	case widens(p.Pin, original.Pin):
		return fmt.Sprintf("pin = %q", original.Pin)
	case len(original.Pin) > 0 && slices.ContainsFunc(p.PinExempt, newExemption):
		return fmt.Sprintf("pin_exempt = %q", original.PinExempt)
	case !coversAll(p.Forbid, original.Forbid, regions):
		return fmt.Sprintf("forbid = %q", original.Forbid)
	}
	for _, c := range original.Callers {
		keeps := func(own perigee.CallerRule) bool {
			return coversAll(own.From, c.From, regions) && !widens(own.Run, c.Run)
		}
		if !slices.ContainsFunc(p.Callers, keeps) {
			return fmt.Sprintf("callers from = %q, run = %q", c.From, c.Run)
		}
	}
	return ""
}

// coversAll reports whether a list names each term, or a group of its region. A group covers no other group, because regions
// can be added to either.
func coversAll(list, terms []string, regions *perigee.Regions) bool {
	listed := func(term string) bool { return slices.Contains(list, term) }
	for _, term := range terms {
		if !listed(term) && !slices.ContainsFunc(regions.Groups(perigee.Region(term)), listed) {
			return false
		}
	}
	return true
}
