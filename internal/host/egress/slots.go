package egress

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// slots divides a node's outbound requests, or its connections, among functions. Any function may use the first three
// quarters. The rest is for those below an equal share. A slot cannot be taken back, so each of them leaves some too.
type slots struct {
	total int

	mu      sync.Mutex
	used    int
	held    map[*Transport]int
	waiting []*slotWaiter // oldest first
}

type slotWaiter struct {
	transport *Transport
	granted   chan struct{}
}

// heldPerFreeSlot is how many slots a function may hold for each one that it leaves.
const heldPerFreeSlot = 8

func newSlots(total int) *slots { return &slots{total: total, held: map[*Transport]int{}} }

// take reports whether t has got a slot.
func (s *slots) take(t *Transport) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.takeLocked(t)
}

func (s *slots) takeLocked(t *Transport) bool {
	free, held := s.total-s.used, s.held[t]
	withinShare := held*(len(s.held)+1) < s.total && held < heldPerFreeSlot*free
	if s.used >= s.total*3/4 && !withinShare {
		return false
	}
	s.used++
	s.held[t]++
	return true
}

// wait is like take, but waits for a slot until ctx is done.
func (s *slots) wait(ctx context.Context, t *Transport) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.takeLocked(t) {
		return true
	}
	w := &slotWaiter{t, make(chan struct{})}
	s.waiting = append(s.waiting, w)
	s.mu.Unlock()
	select {
	case <-w.granted:
	case <-ctx.Done():
	}
	s.mu.Lock()
	at := slices.Index(s.waiting, w)
	if at >= 0 {
		s.waiting = slices.Delete(s.waiting, at, at+1)
	}
	return at < 0
}

func (s *slots) release(t *Transport) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used--
	s.held[t]--
	if s.held[t] == 0 {
		delete(s.held, t)
	}
	s.waiting = slices.DeleteFunc(s.waiting, func(w *slotWaiter) bool {
		granted := s.takeLocked(w.transport)
		if granted {
			close(w.granted)
		}
		return granted
	})
}

func (s *slots) heldBy(t *Transport) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held[t]
}

// holdersToEvict returns t, the transports that hold at least as many slots, and the quiet ones.
func (s *slots) holdersToEvict(t *Transport) []*Transport {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(s.held)), func(other *Transport) bool {
		return s.held[other] < s.held[t] && !other.isQuiet()
	})
}
