package display

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee/node/admin"
)

// RequestOutcome returns the regions, status, duration, method and path of a request, and any notes about it.
func RequestOutcome(r *admin.Request) string {
	target := r.Path
	if r.Function == "" {
		target = r.Host + r.Path
	}
	line := fmt.Sprintf("%s→%-3s %d %7.1fms %s %s", r.Entry, cmp.Or(r.Region, "-"), r.Status, r.Millis, r.Method, target)
	if notes := RequestNotes(r); len(notes) > 0 {
		line += " (" + strings.Join(notes, ", ") + ")"
	}
	switch {
	case r.Refused:
		line += "  refused: " + r.Reason
	case r.Reason != "":
		line += "  failed: " + r.Reason
	}
	return line
}

// RequestNotes lists the notable facts about a request, such as a cold start.
func RequestNotes(r *admin.Request) (notes []string) {
	if r.Trigger != "" {
		notes = append(notes, r.Trigger)
	}
	if r.Caller != "" {
		notes = append(notes, "called by "+r.Caller)
	}
	if r.ColdStart {
		notes = append(notes, "cold start")
	}
	if r.CacheHit {
		notes = append(notes, "cached")
	}
	if r.Status == 499 {
		notes = append(notes, "client disconnected")
	}
	return notes
}
