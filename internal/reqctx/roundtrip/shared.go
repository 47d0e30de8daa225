package roundtrip

import (
	"context"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/internal/reqctx"
)

// Shared attributes the calls of a process that serves concurrent requests, and does not say for which it calls.
//
// A request can have waited for a call only if it was in flight for the whole call, and waited for no other meanwhile. Of
// those requests, the one that arrived or got a reply last before the call is charged. A quick request without calls
// is therefore never charged with a distant one. A call that fits no request is parallel to another or is background
// work, and does not count. The zero value is ready, and is safe for concurrent use.
type Shared struct {
	mu       sync.Mutex // guards the fields below
	front    *Trace     // the Trace that host services report to
	clock    int        // counts arrivals and replies
	requests reqctx.Callers[*Trace, int]
}

// Context returns the context for a call or a connection of the process.
func (s *Shared) Context(ctx context.Context) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.front == nil {
		s.front = &Trace{shared: s}
	}
	return With(ctx, s.front)
}

// Enter adds a request. t may be nil.
func (s *Shared) Enter(t *Trace) {
	if t == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clock++
	s.requests.Add(t, s.clock)
}

// Leave removes a request that Enter has added.
func (s *Shared) Leave(t *Trace) {
	if t == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests.Remove(t)
}

func (s *Shared) begin(destination string) Call {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A page without calls may run where its callees would refuse it, so each possible caller has to report this one.
	if strings.HasPrefix(destination, Function("")) {
		for r := range s.requests.LatestFirst() {
			r.Request.Begin(destination)
		}
	}
	return Call{trace: s.front, step: s.clock, name: destination}
}

func (s *Shared) end(c Call, roundTrips int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for r := range s.requests.LatestFirst() {
		if r.FreeSince <= c.step {
			r.Request.Begin(c.name).End(roundTrips)
			s.clock++
			s.requests.Replied(r, s.clock)
			return
		}
	}
}

// waitingFor returns the request that probably waits for a call, or nil. A pool may have begun to connect before any of them
// arrived, so the one that has waited longest stands in if none fits.
func (s *Shared) waitingFor(c Call) (t *Trace) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for r := range s.requests.LatestFirst() {
		t = r.Request
		if r.FreeSince <= c.step {
			break
		}
	}
	return t
}

// request returns t, unless t stands for a Shared. It then returns the request that arrived or got a reply last, or nil.
func (t *Trace) request() *Trace {
	if t == nil || t.shared == nil {
		return t
	}
	t.shared.mu.Lock()
	defer t.shared.mu.Unlock()
	for r := range t.shared.requests.LatestFirst() {
		return r.Request
	}
	return nil
}
