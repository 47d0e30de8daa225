package edgeproxy

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee/placement"
)

// stayAtPrimary moves the primary to the front if the route has write transactions, and reports whether it has done so. It only
// reorders the candidates, so the hard rules hold. Load plays no part, but a primary that does not answer is passed over.
func (v *requestState) stayAtPrimary(candidates []placement.Candidate, now time.Time) bool {
	primary := v.routeCost.StaysAt()
	if primary == "" || v.regionSteering.Mode != placement.SteerNone {
		return false
	}
	i := slices.IndexFunc(candidates, func(c placement.Candidate) bool { return c.Node == primary })
	if i < 0 || v.nodeStats(primary, now).EjectedUntil.After(now) {
		return false
	}
	if i > 0 {
		moveToFront(candidates, i, placement.ReasonNearData)
	}
	return true
}
