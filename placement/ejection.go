package placement

import "time"

const (
	firstEjection   = time.Second
	longestEjection = 30 * time.Second
)

// Ejection is a circuit breaker for requests from an entry node to one peer. An unresponsive peer is ejected for 1 s,
// doubling with each further failure up to 30 s. After that, a single request probes it (half-open), and it stays
// ejected until the probe finishes. Any response, even a refusal, clears the ejection. The zero value is a peer that
// has never failed. The caller provides the time and any locking.
type Ejection struct {
	strikes  int       // consecutive failures
	struckAt time.Time // time of the last failure
	until    time.Time
	trying   bool // a probe is in flight
}

// Until returns the time until which the node is ranked behind the others; see Fact.EjectedUntil.
func (e *Ejection) Until(now time.Time) time.Time {
	if soon := now.Add(firstEjection); e.trying && e.until.Before(soon) {
		return soon
	}
	return e.until
}

// Begin reports whether a request may be sent to the node. While a probe is in flight this requires force, meaning that
// no other node is available. If trying is true, this request is the probe, and the caller must call Tried when it
// finishes.
func (e *Ejection) Begin(now time.Time, force bool) (trying, ok bool) {
	switch {
	case e.trying:
		return false, force
	case e.strikes > 0 && !now.Before(e.until):
		e.trying = true
	}
	return e.trying, true
}

// Tried records that the probe request has finished.
func (e *Ejection) Tried() { e.trying = false }

// Silent records that the node did not accept a request sent at the given time. Requests sent before the last recorded
// failure do not count again.
func (e *Ejection) Silent(sent, now time.Time) {
	if sent.Before(e.struckAt) {
		return
	}
	e.until = now.Add(min(longestEjection, firstEjection<<min(e.strikes, 8)))
	e.strikes++
	e.struckAt, e.trying = now, false
}

// Lives records that the node responded, which clears the ejection.
func (e *Ejection) Lives() { e.strikes, e.until, e.trying = 0, time.Time{}, false }

// Leaves briefly ejects a node that reported it is draining, to cover the time until the View shows that.
func (e *Ejection) Leaves(now time.Time) {
	e.Lives()
	e.until = now.Add(firstEjection)
}
