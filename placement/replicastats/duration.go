package replicastats

import (
	"math"
	"slices"
	"time"
)

// A replica is assumed to need the revision's typical duration unless its recent requests prove otherwise. Equal nodes
// therefore get the same estimate, and so do nodes that serve a random mix of fast and slow paths.

const (
	windowSize   = 64
	sampleMaxAge = time.Minute
	minSamples   = 3 // fewer samples prove nothing

	// After this many consecutive samples on one side of a replica's range, its earlier samples are dropped.
	shiftRun = 8
	// After this many consecutive probes that were faster than expected, the earlier samples are dropped too.
	fastProbeRun = 3

	minSampleWait   = time.Second           // first wait before a replica without traffic is probed
	unknownDuration = 10 * time.Millisecond // the estimate for all nodes until a request has finished
)

// durationWindow holds a replica's latest request durations.
type durationWindow struct {
	samples [windowSize]struct {
		took time.Duration
		at   time.Duration // since start
	}
	start      time.Time
	added      int           // samples ever added; the next one goes to added % windowSize
	n          int           // the latest n samples are valid
	low, high  time.Duration // confidence interval of the median
	validUntil time.Time     // when fewer than minSamples are left
	run        int           // consecutive samples above (positive) or below (negative) runLimit
	runLimit   time.Duration // the end of the interval when the run began
	fastProbes int           // consecutive probes that were faster than expected
}

func (w *durationWindow) isKnown(now time.Time) bool { return now.Before(w.validUntil) }

// add records a sample, and keeps at most the latest keep samples.
func (w *durationWindow) add(took time.Duration, keep int, now time.Time) {
	if w.added == 0 {
		w.start = now
	}
	switch known := w.isKnown(now); {
	case w.run > 0 && took > w.runLimit:
		w.run++
	case w.run < 0 && took < w.runLimit:
		w.run--
	case known && took > w.high:
		w.run, w.runLimit = 1, w.high
	case known && took < w.low:
		w.run, w.runLimit = -1, w.low
	default:
		w.run = 0
	}
	if w.run == shiftRun || w.run == -shiftRun {
		keep, w.run = min(keep, shiftRun), 0
	}
	at := now.Sub(w.start)
	s := &w.samples[w.added%windowSize]
	s.took, s.at = took, at
	w.added++
	w.n = min(w.n+1, keep)
	for at-w.samples[(w.added-w.n)%windowSize].at > sampleMaxAge {
		w.n--
	}
	if w.n < minSamples {
		w.validUntil = time.Time{}
		return
	}
	w.validUntil = w.start.Add(w.samples[(w.added-minSamples)%windowSize].at + sampleMaxAge)
	if w.n < windowSize || w.added%8 == 0 { // a busy replica need not sort for every request
		var buf [windowSize]time.Duration
		sorted := w.sorted(&buf)
		// The rank of the median among n samples has a standard deviation of √n/2. The interval spans three each way.
		rank := max(0, int(float64(w.n)/2-1.5*math.Sqrt(float64(w.n))))
		w.low, w.high = sorted[rank], sorted[w.n-1-rank]
	}
}

func (w *durationWindow) sorted(buf *[windowSize]time.Duration) []time.Duration {
	for i := range w.n {
		buf[i] = w.samples[(w.added-1-i)%windowSize].took
	}
	slices.Sort(buf[:w.n])
	return buf[:w.n]
}

// typicalDuration follows the median duration on all replicas. It moves slowly, so that a replica that has just become
// slow stands out against it.
type typicalDuration struct {
	value     time.Duration // 0 until a request has finished
	fastest   time.Duration // the lowest estimate of any replica
	samples   int
	updatedAt time.Time
}

// warmUpSamples is the number of samples during which the typical duration is simply their median.
const warmUpSamples = 16

// estimate returns the expected duration on a replica, which is nil if it is untried.
func (t *Tracker) estimate(r *replica, now time.Time) time.Duration {
	switch {
	case t.typical.value == 0:
		return unknownDuration
	case r == nil || !r.durations.isKnown(now):
		return t.typical.value
	}
	return min(max(t.typical.value, r.durations.low), r.durations.high)
}

// durationFor returns the duration by which a request ranks a replica, and how far that lies below the estimate. A
// replica that is due for a sample is ranked as if it were as fast as the fastest. It then gets the request only if it
// would deserve the traffic at that speed.
func (t *Tracker) durationFor(r *replica, p *Plan, now time.Time) (d, discount time.Duration) {
	estimate := t.estimate(r, now)
	d = estimate
	maySample := p.measured && !p.preview && p.comparison == nil
	switch {
	case !maySample || t.typical.value == 0:
	case r != nil && !r.nextSample.isDue(now, t.requests):
	case r != nil && r.durations.fastProbes > 0 && !r.durations.isKnown(now):
		d = min(d, t.typical.fastest/2+1)
	case now.Sub(t.typical.updatedAt) > sampleMaxAge: // the samples of the fastest replica have expired too
	default:
		d = min(d, t.typical.fastest)
	}
	return d, estimate - d
}

func (t *Tracker) recordDuration(r *replica, p *Plan, res Result, now time.Time) {
	w, expected := &r.durations, t.estimate(r, now)
	if p.refreshes != r {
		r.nextSample.restart(now, t.requests, minSampleWait)
	}

	if res.Outcome == Succeeded && (res.Status <= t.bestStatus || now.Sub(t.bestStatusAt) > forgetAfter) {
		t.bestStatus, t.bestStatusAt = res.Status, now
	}
	answered := res.Outcome == Succeeded && res.Status == t.bestStatus

	// A quick failure or refusal says nothing about the speed of a replica, but a long wait does, however it ended.
	longWait := t.typical.value != 0 && res.Duration >= 2*expected
	if res.Duration <= 0 || (!answered && !longWait) {
		return
	}

	keep := windowSize
	if p.refreshes != r || res.Duration > expected*4/5 {
		w.fastProbes = 0
	} else {
		w.fastProbes++
		if w.fastProbes < fastProbeRun {
			keep = max(minSamples, w.n/2) // widens the interval
			r.nextSample.hurry(now)
		} else {
			keep, w.fastProbes = fastProbeRun, 0
		}
	}
	w.add(res.Duration, keep, now)
	t.updateTypical(w, res.Duration, now)
}

// updateTypical moves the typical duration towards a sample that was added to w.
func (t *Tracker) updateTypical(w *durationWindow, took time.Duration, now time.Time) {
	ty := &t.typical
	age := now.Sub(ty.updatedAt)
	if age > forgetAfter {
		ty.samples = 0
	}
	switch {
	case ty.samples < warmUpSamples:
		var buf [windowSize]time.Duration
		ty.value = w.sorted(&buf)[w.n/2]
		ty.samples++
	case age < time.Second:
		return
	default:
		step := ty.value/16 + 1
		ty.value = min(max(took, ty.value-step), ty.value+step)
	}
	known, lowest, lowestHigh := 0, time.Duration(math.MaxInt64), time.Duration(math.MaxInt64)
	for _, r := range t.replicas {
		if r.durations.isKnown(now) && r.ejection == nil {
			known, lowest, lowestHigh = known+1, min(lowest, r.durations.low), min(lowestHigh, r.durations.high)
		}
	}
	if known > 1 { // if all of them have become slow, the untried replicas will be no better
		ty.value = max(ty.value, lowest)
	}
	ty.fastest, ty.updatedAt = min(ty.value, lowestHigh), now
}
