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
	chosen := candidates[i]
	copy(candidates[1:i+1], candidates[:i])
	for k := range candidates {
		candidates[k].Reason, candidates[k].Score.Chance = placement.ReasonNext, 0
	}
	if i > 0 {
		chosen.Reason = placement.ReasonNearData
	}
	chosen.Score.Chance = 1
	candidates[0] = chosen
	return true
}
