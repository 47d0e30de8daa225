package replicastats

import "time"

// Ordinary trials are spaced by requests, which is too slow for a region that worked well until a fault. Such a region
// gets additional trials by the clock. A region that never worked well gets none, since they would only harm requests.

const (
	resultsPerBaseline = 16 // how often the current region's baseline is updated

	// The wait between rechecks is at least the fault's age divided by this, because the change may be permanent. It
	// exceeds maxProbeWait after ten minutes.
	faultAgePerWait = 50
)

// fault marks a region that lost its requests because it became worse.
type fault struct {
	since       time.Time
	nextRecheck schedule
}

// updateBaseline keeps the best full window of results that the region has had. Quick refusals are no improvement.
func (r *region) updateBaseline() {
	if r.results.added < windowSize || r.results.added%resultsPerBaseline != 0 {
		return
	}
	latest := r.results.all()
	worse, _ := latest.evidenceOfWorseMix(r.baseline)
	better, _ := r.baseline.evidenceOfWorseMix(latest)
	if r.baseline.n == 0 || better >= weakEvidence || worse < weakEvidence && latest.mean() < r.baseline.mean() {
		r.baseline = latest
	}
}

// hasDegraded reports whether the current region did much worse in a trial than in its baseline. A higher mean is not
// enough: the baseline may have missed a route's rare slow requests, and so would rechecks, which makes the route flap.
func (r *region) hasDegraded(t *trial) bool {
	slow, limit := 0.0, r.baseline.slowAbove()
	for _, e := range t.entries[:t.counted] {
		if e.valid && !e.toChallenger && float64(e.millis) > limit {
			slow++
		}
	}
	worse, _ := t.other.evidenceOfWorseMix(r.baseline)
	return r.baseline.n > 0 && (worse >= strongEvidence || slow > t.other.n/2)
}

func (c *Class) noteFault(r *region, now time.Time) {
	r.fault = &fault{since: now}
	r.fault.postpone(now, c.results)
}

func (f *fault) postpone(now time.Time, results int) {
	f.nextRecheck.restart(now, uint64(results), max(maxProbeWait, now.Sub(f.since)/faultAgePerWait))
}

// beginRecheck starts a trial with a region whose fault may have ended, if one is due.
func (c *Class) beginRecheck(options []Option, now time.Time) {
	for _, r := range c.regions {
		if r.fault != nil && r.fault.nextRecheck.isDue(now, uint64(c.results)) && readyIn(options, r) >= 0 {
			c.trial = &trial{challenger: r, isReturn: r == c.nearest, isRecheck: true}
			return
		}
	}
}
