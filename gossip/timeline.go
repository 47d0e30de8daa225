package gossip

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// maxTimelineEntries limits the length of perigee.Function.Timeline.
const maxTimelineEntries = 32

// timeline returns the function's recent deployments, newest first. It follows the latest parent of each
// pointer and stops at a garbage-collected record, so that the result has no holes.
func (l *functionState) timeline() (out []perigee.Deployment) {
	for e := l.history.winningHead(); len(out) < maxTimelineEntries; {
		d := perigee.Deployment{At: e.rec.HLC.Time().UTC()}
		id := e.body.(*record.Pointer).Revision
		if id.IsZero() { // the function was removed
			return append(out, d)
		}
		if l.revisions[id] == nil {
			break
		}
		d.Revision = l.revisions[id].revision
		out = append(out, d)
		var parents []*recordEntry
		for _, id := range e.rec.Parents {
			if l.history.effectivePointers[id] {
				parents = append(parents, l.history.byID[id])
			}
		}
		if len(parents) == 0 {
			break
		}
		e = slices.MaxFunc(parents, compareEntries)
	}
	return out
}
