package replicastats

import (
	"math"
	"time"
)

// Ordinary trials are spaced by requests, which is too slow for a region that worked well until a fault. Such a region
// gets additional trials by the clock. A region that never worked well gets none, since they would only harm requests.

const (
	resultsForBaseline = 32 // a region must have had so many results before a fault

	// The wait between rechecks is at least the fault's age divided by this, because the change may be permanent. It
	// exceeds maxProbeWait after ten minutes.
	faultAgePerWait = 50

	// The requests return after so many usual results in a row that the fault would produce them with a probability of
	// at most luckyRecovery. Each relapse doubles the number.
	minResultsToRecover = 4
	maxResultsToRecover = 16
	maxRelapses         = 3
)

// fault marks a region whose results became much worse while it had the requests.
type fault struct {
	before      summary // the region's results until then
	doubtful    bool    // before may lack slow results only because they had not arrived yet
	during      tallied
	since       time.Time
	relapses    int
	nextRecheck schedule
}

// noteFault marks the current region, and makes the pending results of its record the usual ones.
func (c *Class) noteFault(now time.Time) {
	r := c.current
	if r.fault == nil && r.record.usual.n >= resultsForBaseline {
		r.fault = &fault{before: r.record.usual.summary, during: r.record.pending, since: now}
		r.fault.doubtful = millis(now.Sub(r.usedSince)) < 2*(r.record.pending.mean()+r.record.pending.deviation())
		if now.Sub(r.recoveredAt) < relapseTime {
			r.fault.relapses = min(r.relapses+1, maxRelapses)
		}
		r.fault.postpone(now, c.results)
	}
	r.record.restart()
}

func (f *fault) postpone(now time.Time, results int) {
	f.nextRecheck.restart(now, uint64(results), max(maxProbeWait, now.Sub(f.since)/faultAgePerWait))
}

// resultsToRecover returns the number of consecutive usual results that end the fault.
func (f *fault) resultsToRecover() int {
	needed := minResultsToRecover
	if f.during.unusual > 0 { // otherwise the region was only absent
		needed = int(math.Ceil(math.Log(luckyRecovery) / math.Log(1-f.during.unusual/(f.during.n+1))))
	}
	return min(max(needed, minResultsToRecover), maxResultsToRecover) << f.relapses
}

// wasBetter reports whether the region deserves the requests once the fault has ended.
func (f *fault) wasBetter(current summary) bool {
	worse, _ := f.before.evidenceOfWorseMix(current)
	better, _ := current.evidenceOfWorseMix(f.before)
	if f.doubtful {
		return false
	}
	return better >= strongEvidence || (worse < weakEvidence && f.before.mean() < current.mean())
}

// beginRecheck starts a trial with a region whose fault may have ended, if one is due.
func (c *Class) beginRecheck(options []Option, now time.Time) {
	for _, r := range c.regions {
		f := r.fault
		due := f != nil && r != c.current && f.nextRecheck.isDue(now, uint64(c.results))
		if !due || readyIn(options, r) < 0 {
			continue
		}
		if f.wasBetter(c.current.results.all()) {
			c.trial = &trial{challenger: r, isReturn: r == c.nearest, isRecheck: true}
			return
		}
		f.postpone(now, c.results)
	}
}

// recover continues a region's record from before its fault.
func (r *region) recover(now time.Time) {
	r.record = record{usual: tallied{summary: r.fault.before}}
	r.recoveredAt, r.relapses, r.fault = now, r.fault.relapses, nil
}
