package gossip

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// maxTimelineEntries limits the length of perigee.Function.Timeline.
const maxTimelineEntries = 32

// recentDeployments returns the function's recent deployments, newest first. It follows each deployment to the latest
// one that it replaced, and stops at a garbage-collected record, so that the result has no holes.
func (l *functionState) recentDeployments() (out []perigee.Deployment) {
	for e := l.history.winningDeploy(); len(out) < maxTimelineEntries; {
		d := perigee.Deployment{At: e.rec.HLC.Time().UTC()}
		id := e.body.(*record.Pointer).Revision
		if id.IsZero() { // the function was removed
			return append(out, d)
		}
		if l.revisions[id] == nil {
			break
		}
		d.Revision, d.Split = l.revisions[id].revision, l.splitOf(e)
		out = append(out, d)
		var parents []*recordEntry
		for _, id := range e.rec.Parents {
			if l.history.validDeployIDs[id] {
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
