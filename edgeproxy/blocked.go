package edgeproxy

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee/placement"
)

// withoutBlocked drops the candidates that cannot connect to a host of the request's route, so that no trial, probe or write
// transaction goes there, and a busy node queues the request instead of passing it on to them. They rank last, and remain if
// no other node responds.
func (v *requestState) withoutBlocked(ranked []placement.Candidate, now time.Time) []placement.Candidate {
	if !v.routeCost.AvoidsAny() {
		return ranked
	}

	first := slices.IndexFunc(ranked, func(c placement.Candidate) bool { return v.routeCost.Avoids(c.Node) })
	if first <= 0 || v.nodeStats(ranked[0].Node, now).EjectedUntil.After(now) {
		return ranked
	}
	return ranked[:first]
}

// noteBlocked does not name the host, because the report may be read outside the function's residency.
func (e *explanation) noteBlocked() {
	v := e.request
	for _, n := range v.view.Observed.ByID() {
		if v.routeCost.Avoids(n.ID) {
			e.notef("%s cannot connect to a host that this route calls, so it is used only if no other node can be. `perigee status` names the host.", n.ID)
		}
	}
}
