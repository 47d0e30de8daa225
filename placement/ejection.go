package placement

import "time"

const (
	initialEjectionTime = time.Second
	maxEjectionTime     = 30 * time.Second

	// maxSilenceGap is the longest pause between the failed requests of one silence. The node may have been back in a longer one.
	maxSilenceGap = time.Second
	// silenceMemory is how long a silence counts after its last failure. By then the cluster has declared a failed node dead.
	silenceMemory = 10 * time.Second
)

// Ejection is a circuit breaker for requests from an entry node to one peer. An unresponsive peer is ejected for 1 s,
// doubling with each further failure up to 30 s. After that, a single request probes it (half-open), and it stays
// ejected until the probe finishes. Any response, even a refusal, clears the ejection. The zero value is a peer that
// has never failed. The caller provides the time and any locking.
type Ejection struct {
	consecutiveFailures int
	lastFailureAt       time.Time // time of the last failure
	silentSince         time.Time // when the first request of the latest silence was sent
	earlierSilence      period    // the silence before that, if the node has not responded in between
	ejectedUntil        time.Time
	probing             bool // a probe is in flight
}

type period struct{ start, end time.Time }

// Until returns the time until which the node is ranked behind the others; see Fact.EjectedUntil.
func (e *Ejection) Until(now time.Time) time.Time {
	if soon := now.Add(initialEjectionTime); e.probing && e.ejectedUntil.Before(soon) {
		return soon
	}
	return e.ejectedUntil
}

// Begin reports whether a request may be sent to the node. While a probe is in flight this requires force, meaning that
// no other node is available. If trying is true, this request is the probe, and the caller must call Tried when it
// finishes.
func (e *Ejection) Begin(now time.Time, force bool) (trying, ok bool) {
	switch {
	case e.probing:
		return false, force
	case e.consecutiveFailures > 0 && !now.Before(e.ejectedUntil):
		e.probing = true
	}
	return e.probing, true
}

// Tried records that the probe request has finished.
func (e *Ejection) Tried() { e.probing = false }

// Silent records that the node did not accept a request sent at the given time. Requests sent before the last recorded
// failure do not count again.
func (e *Ejection) Silent(sent, now time.Time) {
	e.extendSilence(sent)
	if sent.Before(e.lastFailureAt) {
		return
	}
	e.ejectedUntil = now.Add(min(maxEjectionTime, initialEjectionTime<<min(e.consecutiveFailures, 8)))
	e.consecutiveFailures++
	e.lastFailureAt, e.probing = now, false
}

// extendSilence gives the same result in whichever order the requests that have shared a dial report their failure. The
// one that was sent last may come first, and suggest a pause that an earlier one then closes.
func (e *Ejection) extendSilence(sent time.Time) {
	switch {
	case e.consecutiveFailures == 0:
		e.silentSince, e.earlierSilence = sent, period{}
	case sent.Sub(e.lastFailureAt) > maxSilenceGap:
		e.earlierSilence = period{e.silentSince, e.lastFailureAt}
		e.silentSince = sent
	case sent.Before(e.silentSince):
		e.silentSince = sent
		if sent.Sub(e.earlierSilence.end) <= maxSilenceGap && sent.After(e.earlierSilence.start) {
			e.silentSince = e.earlierSilence.start
		}
	}
}

// Silence returns for how long requests have recently found the node unresponsive, or 0 if it has responded since.
func (e *Ejection) Silence(now time.Time) time.Duration {
	if e.consecutiveFailures == 0 || now.Sub(e.lastFailureAt) > silenceMemory {
		return 0
	}
	return e.lastFailureAt.Sub(e.silentSince)
}

// Lives records that the node responded, which clears the ejection.
func (e *Ejection) Lives() { e.consecutiveFailures, e.ejectedUntil, e.probing = 0, time.Time{}, false }

// Leaves briefly ejects a node that reported it is draining, to cover the time until the View shows that.
func (e *Ejection) Leaves(now time.Time) {
	e.Lives()
	e.ejectedUntil = now.Add(initialEjectionTime)
}
