package tracing

import "sync/atomic"

// Shared finds the trace for the calls of a process that does not say for which request it calls. A missing span
// misleads less than that of another request, so there is none while requests overlap. The zero value is ready to use,
// and is safe for concurrent use.
type Shared struct {
	requests atomic.Int64
	latest   atomic.Pointer[Parent]
}

// Enter records the start of a request. p is nil if it is not sampled.
func (s *Shared) Enter(p *Parent) {
	s.requests.Add(1)
	if p != nil {
		s.latest.Store(p)
	}
}

// Leave records the end of a request that Enter has recorded.
func (s *Shared) Leave(p *Parent) {
	s.latest.CompareAndSwap(p, nil)
	s.requests.Add(-1)
}

// Current returns the trace of the only request in flight, or nil.
func (s *Shared) Current() *Parent {
	p := s.latest.Load()
	if s.requests.Load() != 1 {
		return nil
	}
	return p
}
