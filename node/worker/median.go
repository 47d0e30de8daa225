package worker

import (
	"sync/atomic"
	"time"
)

// medianDuration estimates a revision's median request duration in microseconds. Each request moves the estimate by a
// fixed fraction toward its own duration, so it settles where half of the requests are slower. Unlike a mean, it is
// barely affected by outliers. Gateways estimate queueing time from it.
type medianDuration struct {
	micros      atomic.Uint32
	updatedUnix atomic.Int64
}

const (
	maxTrackedRequestDuration = 10 * time.Minute

	// maxMedianAge is how long the estimate outlives the last request.
	maxMedianAge = time.Minute
)

// get returns the estimate, or 0 if there was no recent request.
func (s *medianDuration) get(now time.Time) uint32 {
	if now.Sub(time.Unix(s.updatedUnix.Load(), 0)) > maxMedianAge {
		return 0
	}
	return s.micros.Load()
}

// add records a request duration. Concurrent updates may be lost.
func (s *medianDuration) add(took time.Duration, now time.Time) {
	us := uint32(max(1, min(took, maxTrackedRequestDuration).Microseconds()))
	old := s.get(now)
	step := old/16 + 1
	switch {
	case old == 0:
		s.micros.Store(us)
	case us > old:
		s.micros.Store(min(us, old+step))
	case us < old:
		s.micros.Store(max(us, old-min(step, old-1)))
	}
	s.updatedUnix.Store(now.Unix())
}
