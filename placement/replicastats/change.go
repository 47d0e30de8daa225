package replicastats

import "math"

const (
	maxRecord        = 512 // results that a record represents
	minRecordToJudge = 8

	// The test is tuned to a change that adds changeShare to the share of unusual results. If those have been rare, it is
	// tuned to changeFactor times their share, and so notices a fault that affects a tenth of the requests.
	changeShare  = 0.3
	changeFactor = 16
	// minUnusualShare is assumed even if no unusual result has been seen. Five in a row then prove a change.
	minUnusualShare = 0.01
	// evidenceOfChange is a likelihood ratio. Without a change, it is reached at most once in so many results.
	evidenceOfChange = 100_000
)

// record summarizes a region's results since they last became much worse. A window would forget a route's rare slow or
// refused requests, and the route would flap. It finds a change with Page's CUSUM test, which does not need the bad
// results to be consecutive.
type record struct {
	usual       tallied
	pending     tallied // the results since logEvidence was last 0, with which a change would have begun
	logEvidence float64
}

// tallied is a summary that also counts the results which were unusual when they arrived.
type tallied struct {
	summary
	unusual float64
}

func (t *tallied) count(s sample, unusual bool) {
	t.add(s)
	if unusual {
		t.unusual++
	}
}

// rare returns the number of unusual results. It includes a status that has only become rare since they arrived.
func (t *tallied) rare() float64 {
	for status := Redirected; status <= Unanswered; status++ {
		if t.share(status) <= rareFailureRate {
			return max(t.unusual, t.atLeast[status])
		}
	}
	return t.unusual
}

// add reports whether the results have changed. The caller must then call restart.
func (r *record) add(s sample) (changed bool) {
	unusual := r.usual.n >= minRecordToJudge && r.usual.isUnusual(s)
	r.pending.count(s, unusual)
	before := min(0.5, max(minUnusualShare, (r.usual.rare()+1)/(r.usual.n+2)))
	after := min(before+changeShare, changeFactor*before)
	if unusual {
		r.logEvidence += math.Log(after / before)
	} else {
		r.logEvidence += math.Log((1 - after) / (1 - before))
	}
	suspected := r.logEvidence >= math.Log(evidenceOfChange)
	if suspected && r.pendingDiffers() {
		return true
	}
	if r.logEvidence <= 0 || (suspected && r.pending.n >= r.usual.n) { // in the second case, the usual results were too few
		kept := min(1, (maxRecord-1)/max(1, r.usual.n))
		r.usual.scale(kept)
		r.usual.merge(r.pending.summary)
		r.usual.unusual = kept*r.usual.unusual + r.pending.unusual
		r.pending, r.logEvidence = tallied{}, 0
	}
	return false
}

// pendingDiffers reports whether the pending results are worse than the usual ones. Unlike the CUSUM test, it allows for
// the usual ones having been lucky.
func (r *record) pendingDiffers() bool {
	u, p := r.usual, r.pending
	return p.unusual*u.n > u.rare()*p.n && gStatistic(p.unusual, p.n, u.rare(), u.n) >= 2*math.Log(evidenceOfChange)
}

// restart forgets the results before the pending ones.
func (r *record) restart() { *r = record{usual: tallied{summary: r.pending.summary}} }

func (r *record) all() summary {
	s := r.usual.summary
	s.merge(r.pending.summary)
	return s
}
