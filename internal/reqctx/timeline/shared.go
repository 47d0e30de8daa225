package timeline

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx"
)

// Shared attributes the calls of an instance that serves concurrent requests, and does not say for which it calls. Its
// requests are in the state Instance. When a call ends, its time moves out of that part for one of them.
//
// That request was in flight for the whole call. Of several, it is the one that arrived or got a reply last before the
// call. If all have had a reply since, the call ran beside another, and only its remainder counts. The zero value is ready,
// and a nil Shared ignores requests.
type Shared struct {
	mu       sync.Mutex // guards the fields below
	front    *Timeline  // the Timeline that host services report to
	requests reqctx.Callers[*Timeline, time.Time]
}

// Context returns the context for the instance's calls.
func (s *Shared) Context(ctx context.Context) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.front == nil {
		s.front = &Timeline{shared: s}
	}
	return With(ctx, s.front)
}

// Join adds a request that the instance has taken.
func (s *Shared) Join(t *Timeline) {
	if s == nil || t == nil {
		return
	}
	t.Enter(Instance)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests.Add(t, time.Now())
}

// Leave removes a request, if it has joined.
func (s *Shared) Leave(t *Timeline) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests.Remove(t)
}

func (s *Shared) end(call Span) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var caller *reqctx.Caller[*Timeline, time.Time]
	for r := range s.requests.LatestFirst() {
		if !r.Arrived.After(call.began) {
			caller = r
		}
		if !r.FreeSince.After(call.began) {
			break
		}
	}
	if caller == nil { // the call is background work
		return
	}
	now := time.Now()
	caller.Request.moveToCall(call, min(now.Sub(call.began), now.Sub(caller.FreeSince)))
	s.requests.Replied(caller, now)
}

func (t *Timeline) moveToCall(call Span, d time.Duration) {
	if !t.lock() {
		return
	}
	defer t.mu.Unlock()
	from, to := t.find(Instance, ""), t.find(call.kind, call.name)
	d = min(d, t.entries[from].spent)
	t.entries[from].spent -= d
	t.entries[to].spent += d
	t.entries[to].calls++
}
