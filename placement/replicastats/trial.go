package replicastats

import (
	"math"
	"time"
)

// A trial assigns requests at random to the current region or to a challenger, so that bad requests and a database that
// is slow for everybody affect both sides alike. It continues only while the challenger may be better. Most trials
// therefore end after one request.

const (
	// Results that each side needs before the requests return to the nearest region, and before they go elsewhere.
	minResultsToReturn = 4
	minResultsToLeave  = 6
	// The longer nothing has changed, the more results a move needs. A settled route needs so many, which would show a few
	// percent of refused or slow requests.
	minResultsToUnsettle = windowSize
	maxTrialRequests     = 4 * windowSize
	maxResultWait        = 2 * time.Minute // a stream may never end

	// Any region but the nearest must be faster by this fraction and this time, which prevents flapping.
	gainToLeave = 0.1
	minGain     = 2.0 // ms

	// A gain must amount to so many standard errors. A trial is judged after every result, so two would be too few.
	errorsToReturn = 3.0
	errorsToLeave  = 3.5
	// If the current region is known to have become worse, the nearest one needs little proof. Rechecks undo a mistake.
	errorsToReturnAfterFault = 1.5

	// luckyImprovement bounds the probability that a region which has not improved seems to have; see showsImprovement.
	luckyImprovement = 1e-3

	// Thresholds for summary.evidenceOfWorseMix.
	weakEvidence   = 4
	strongEvidence = 12

	// The current region's mix of statuses must be so much worse for a trial to continue with a slower challenger.
	excessToReturn = 0.06
	excessToLeave  = 0.5
	// negligibleShare is the share of bad statuses below which no trial continues for their sake.
	negligibleShare = 0.02
)

type trial struct {
	challenger *region
	earlier    summary // the challenger's record before the trial
	isReturn   bool    // the challenger is the nearest region
	afterFault bool    // it is a return, and the current region has a fault
	isRecheck  bool    // see recheck.go
	minResults float64 // on each side, for any win but a recovery
	usualRun   int     // the challenger's latest results in a row that were usual before its fault
	entries    []*entry
	counted    int     // entries count in the order in which they were sent, or quick results would come first
	diverted   int     // entries that went to the challenger
	own, other summary // of the challenger and the current region
}

// entry is one request in a trial.
type entry struct {
	sample
	client       uint64
	sentAt       time.Time
	toChallenger bool
	done, valid  bool
}

// join assigns a request to a side. It returns nil if the trial must wait for results first, so that a burst of requests
// does not go to a region about which little is known.
func (t *trial) join(client uint64, now time.Time, chance float64) *entry {
	if !t.hasRoom() {
		return nil
	}
	e := &entry{client: client, sentAt: now, toChallenger: chance < t.challengerShare()}
	if e.toChallenger {
		t.diverted++
	}
	t.entries = append(t.entries, e)
	return e
}

func (t *trial) hasRoom() bool {
	return len(t.entries) < maxTrialRequests && len(t.entries)-t.counted <= 4*int(t.own.n)
}

// challengerShare returns the probability with which the next request goes to the challenger.
func (t *trial) challengerShare() float64 {
	switch others := len(t.entries) - t.diverted; {
	case t.isRecheck || t.usualRun > 0:
		return 0.95
	case t.diverted == 0, t.diverted < others:
		return 0.8
	case t.diverted > others:
		return 0.2
	}
	return 0.5
}

// lastSentAt returns when the latest request joined, or now if none has.
func (t *trial) lastSentAt(now time.Time) time.Time {
	if len(t.entries) == 0 {
		return now
	}
	return t.entries[len(t.entries)-1].sentAt
}

func (t *trial) isStuck(now time.Time) bool {
	return t.counted < len(t.entries) && now.Sub(t.entries[t.counted].sentAt) > maxResultWait
}

type verdict uint8

const (
	undecided verdict = iota
	challengerWins
	challengerRecovers // it wins because its fault has ended
	challengerLoses
	challengerFails // it loses by its mix of statuses
)

// countResults counts the results that have arrived, in the order of their requests. It returns false if the challenger
// has had several requests without a valid result.
func (t *trial) countResults() bool {
	f := t.challenger.fault
	for ; t.counted < len(t.entries) && t.entries[t.counted].done; t.counted++ {
		switch e := t.entries[t.counted]; {
		case e.valid && e.toChallenger:
			t.own.add(e.sample)
			t.usualRun++
			if f == nil || f.before.isUnusual(e.sample) {
				t.usualRun = 0
			}
		case e.valid:
			t.other.add(e.sample)
		case e.toChallenger && t.own.n == 0 && t.diverted > 1: // the first request may have been a cold start
			return false
		}
	}
	return true
}

// judge counts the new results, and returns the verdict so far.
func (t *trial) judge(incumbent *region) verdict {
	if !t.countResults() {
		return challengerLoses
	}

	// A few results can miss a route's rare slow or refused requests, so earlier ones count too.
	past, current := t.challenger.record.all(), incumbent.record.all()
	if t.showsImprovement() {
		past = t.own
	}

	f := t.challenger.fault
	t.afterFault = t.isReturn && incumbent.fault != nil
	recovering := t.usualRun > 0 && f != nil && f.wasBetter(incumbent.results.all())
	if !recovering { // an ordinary win needs results from both sides
		t.usualRun = 0
	}

	firstResultOfReturn := t.isReturn && t.own.n <= 1
	switch worse, status := t.own.evidenceOfWorseMix(current); {
	case recovering && t.usualRun >= f.resultsToRecover():
		return challengerRecovers
	case (recovering || t.own.n == 0) && t.counted < maxTrialRequests:
		return undecided
	case worse >= strongEvidence:
		return challengerFails
	case worse >= weakEvidence && current.share(status) <= rareFailureRate && !firstResultOfReturn:
		return challengerFails
	case t.isRecheck:
		return challengerLoses
	case min(t.own.n, t.other.n) >= t.minResults && (t.answersMore(past, current) || t.isFaster(past, current)):
		return challengerWins
	case t.counted < maxTrialRequests && t.mayWin(past, current):
		return undecided
	}
	return challengerLoses
}

// showsImprovement reports whether the challenger's earlier results are out of date. Otherwise the variance of a few very
// slow ones would hide its gain for ever. By Cantelli's inequality, a result is d below the mean with a probability of
// at most variance / (variance + d²).
func (t *trial) showsImprovement() bool {
	d, variance := t.earlier.mean()-t.own.mean()-2*t.own.deviation(), math.Pow(t.earlier.deviation(), 2)
	looksBetter := d > 0 && t.own.n >= minResultsToLeave && t.own.excess(t.earlier) == 0
	return looksBetter && math.Pow(variance/(variance+d*d), t.own.n) < luckyImprovement
}

func (t *trial) answersMore(past, current summary) bool {
	needed := float64(strongEvidence)
	overall, _ := current.evidenceOfWorseMix(past)
	evidence, status := t.other.evidenceOfWorseMix(t.own)
	escapesFault := t.afterFault && status != NotFound
	returnsToBetter := t.isReturn && overall >= strongEvidence
	if escapesFault || returnsToBetter { // the trial need only agree
		needed = weakEvidence
	}

	agreement, _ := current.evidenceOfWorseMix(t.own)     // the current region may only have been unlucky during the trial
	if returnsToBetter && t.counted == maxTrialRequests { // it has failed to refute the earlier results
		evidence = overall
	}
	return evidence >= needed && agreement >= needed && t.holdsWithoutBusiestClient(hasBetterMix)
}

func (t *trial) isFaster(past, current summary) bool {
	results, standardErrors := float64(minResultsToLeave), errorsToLeave
	switch {
	case t.isReturn && t.counted == maxTrialRequests: // the move has failed to show a gain
		standardErrors = 0
	case t.afterFault:
		results, standardErrors = minResultsToReturn, errorsToReturnAfterFault
	case t.isReturn:
		results, standardErrors = minResultsToReturn, errorsToReturn
	case current.share(Redirected) > rareFailureRate && current.share(Redirected) < 1: // further refusals are hard to see
		results *= 4
	}
	if min(t.own.n, t.other.n) < results || t.own.mean() >= t.target(t.other) {
		return false
	}
	ownError := t.deviation(past, current) / math.Sqrt(t.own.n)
	otherError := max(t.other.deviation(), current.deviation()) / math.Sqrt(t.other.n)
	return t.other.mean()-t.own.mean() >= standardErrors*math.Hypot(ownError, otherError) &&
		t.hasNoWorseMix(past, current) && t.holdsWithoutBusiestClient(hasLowerMean)
}

// target returns the mean time that the challenger must beat.
func (t *trial) target(current summary) float64 {
	if t.isReturn {
		return current.mean()
	}
	return current.mean()*(1-gainToLeave) - minGain
}

// deviation estimates that of the challenger's times. At first, they are assumed to vary like the current region's.
func (t *trial) deviation(past, current summary) float64 {
	d := max(t.own.deviation(), past.deviation())
	if past.n < windowSize/4 {
		d = max(d, current.deviation()*min(1, t.own.mean()/max(1, current.mean())))
	}
	return d
}

// mayWin reports whether the trial deserves more requests. Only the nearest region gets the benefit of the doubt.
func (t *trial) mayWin(past, current summary) bool {
	excess, doubt := excessToLeave, 0.0
	if t.isReturn {
		excess, doubt = excessToReturn, 1.5
	}
	if current.excess(t.own) >= excessToLeave || min(current.excess(t.own), current.excess(past)) >= excess {
		return true
	}

	evidence, _ := current.evidenceOfWorseMix(past)
	credible := t.isReturn || evidence >= weakEvidence
	if credible && current.failsTwiceAsOften(past) && current.failsTwiceAsOften(t.own) {
		return true
	}

	d, target := t.deviation(past, current), t.target(current)+doubt*current.deviation()/math.Sqrt(max(1, current.n))
	return t.own.mean() < target || (past.mean()-doubt*d/math.Sqrt(past.n) < target && t.own.mean()-(doubt+0.5)*d/math.Sqrt(t.own.n) < target)
}

// hasNoWorseMix reports whether the challenger may win by its speed. If it had a worse mix before, it needs so many
// results that its former rate would have shown.
func (t *trial) hasNoWorseMix(past, current summary) bool {
	if worse, _ := past.evidenceOfWorseMix(current); worse >= weakEvidence {
		if improved, _ := past.evidenceOfWorseMix(t.own); improved < 2*weakEvidence {
			return false
		}
	}
	if t.isReturn { // differences that chance explains must not keep the requests away
		worse, _ := t.own.evidenceOfWorseMix(t.other)
		return worse < 1
	}
	return t.own.excess(t.other) == 0 || t.own.excess(current) == 0
}

func hasBetterMix(own, other summary) bool { return other.excess(own) > 0 }
func hasLowerMean(own, other summary) bool { return own.mean() < other.mean() }

// holdsWithoutBusiestClient reports whether the remaining clients gain too, if there are any.
func (t *trial) holdsWithoutBusiestClient(gains func(own, other summary) bool) bool {
	requests, busiest := map[uint64]int{}, uint64(0)
	for _, e := range t.entries[:t.counted] {
		requests[e.client]++
		if requests[e.client] > requests[busiest] {
			busiest = e.client
		}
	}

	var own, other summary
	for _, e := range t.entries[:t.counted] {
		switch {
		case !e.valid || e.client == busiest:
		case e.toChallenger:
			own.add(e.sample)
		default:
			other.add(e.sample)
		}
	}

	hasBothSides := own.n > 0 && other.n > 0
	return len(requests) == 1 || (hasBothSides && gains(own, other))
}
