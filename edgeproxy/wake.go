package edgeproxy

import "github.com/perigee-edge/perigee/placement"

// wakeNearer starts the stopped container that would get the request if it were running. The request itself goes to the
// first candidate.
func (v *requestState) wakeNearer(candidates []placement.Candidate) {
	if !v.fn.Live.Manifest.NeedsSandbox() || v.proxy.cfg.Wake == nil || v.regionSteering.Mode != placement.SteerNone {
		return
	}

	first := &candidates[0]
	// Durations are left out, because a stopped replica has no recent ones.
	distance := func(c *placement.Candidate) int64 { return int64(c.Score.Way + c.Score.Target + c.Score.Wait) }
	best := first
	for i := range candidates {
		c := &candidates[i]
		stoppedButNearer := !c.Warm && distance(c) < distance(best)
		if stoppedButNearer && v.hasBundle(c.Node) && placement.EquallyPreferred(v.fn, v.view, first.Node, c.Node) {
			best = c
		}
	}

	if best != first {
		v.proxy.cfg.Wake(best.Node, v.revisionOn(best.Node))
	}
}
