package worker

import (
	"sync/atomic"
	"time"
)

// medianDuration estimates a revision's median request duration in microseconds. Each request moves the estimate by a
// fixed fraction toward its own duration, so it settles where half of the requests are slower. Unlike a mean, it is
// barely affected by outliers.
type medianDuration struct{ micros atomic.Uint32 }

const maxTrackedRequestDuration = 10 * time.Minute

// add records a request duration. Concurrent updates may be lost.
func (s *medianDuration) add(took time.Duration) {
	us := uint32(max(1, min(took, maxTrackedRequestDuration).Microseconds()))
	old := s.micros.Load()
	step := old/16 + 1
	switch {
	case old == 0:
		s.micros.Store(us)
	case us > old:
		s.micros.Store(min(us, old+step))
	case us < old:
		s.micros.Store(max(us, old-min(step, old-1)))
	}
}
