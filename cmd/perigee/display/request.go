package display

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/node/admin"
)

// RequestOutcome returns the regions, status, duration, method and path of a request, and any notes about it.
func RequestOutcome(r *admin.Request, withHost bool) string {
	target := r.Path
	if withHost || r.Function == "" {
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
	switch {
	case r.Outcome == reqctx.BrokenOff.String():
		notes = append(notes, "broke off")
	case r.Outcome == reqctx.Abandoned.String():
		notes = append(notes, "client disconnected", "gave up waiting")
	case r.Status == 499, r.Outcome == reqctx.Canceled.String():
		notes = append(notes, "client disconnected")
	}
	return notes
}

// Part is a part of a request's duration, as users see it.
type Part struct {
	admin.RequestPart
	Label string  // such as "sql main (3 calls)"
	Share float64 // from 0 to 1
}

// Parts returns a request's calls, and its other parts of at least one percent.
func Parts(all []admin.RequestPart) (parts []Part) {
	total := 1e-9
	for _, p := range all {
		total += p.Millis
	}
	for _, p := range all {
		label := strings.TrimSpace(p.Kind + " " + p.Name)
		if p.Calls > 1 {
			label += fmt.Sprintf(" (%d calls)", p.Calls)
		}
		if share := p.Millis / total; p.Calls > 0 || share >= 0.01 {
			parts = append(parts, Part{p, label, share})
		}
	}
	return parts
}

// LargestParts describes the parts that take at least five percent of a request, or else its largest, in one line.
func LargestParts(all []admin.RequestPart) string {
	var list []string
	for i, p := range Parts(all) {
		if i == 0 || p.Share >= 0.05 {
			list = append(list, fmt.Sprintf("%s %.1fms", p.Label, p.Millis))
		}
	}
	return strings.Join(list, ", ")
}
