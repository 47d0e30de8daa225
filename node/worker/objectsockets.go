package worker

import (
	"maps"
	"sync"
	"time"
)

// socketLinger is how long a function stays loaded after its last socket, because clients come back after a deploy or a move.
const socketLinger = 10 * time.Minute

// objectSockets records the functions whose sockets pass through this node to their Durable Objects. The zero value is ready.
type objectSockets struct {
	mu       sync.Mutex // guards the fields below
	open     map[string]int
	closedAt map[string]time.Time
}

func (s *objectSockets) track(function string) (closed func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open, s.closedAt = map[string]int{}, map[string]time.Time{}
	}
	s.open[function]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.open[function]--
		if s.open[function] == 0 {
			delete(s.open, function)
			maps.DeleteFunc(s.closedAt, func(_ string, at time.Time) bool { return time.Since(at) >= socketLinger })
			s.closedAt[function] = time.Now()
		}
	}
}

// areRecent reports whether a function has a socket, or had one within socketLinger.
func (s *objectSockets) areRecent(function string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open[function] > 0 || time.Since(s.closedAt[function]) < socketLinger
}
