package egress

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// slots divides a node's outbound requests, or its connections, among functions. Any function may use the first three
// quarters. The rest is for those below an equal share. A slot cannot be taken back, so each of them leaves some too.
type slots struct {
	total int

	mu          sync.Mutex
	used        int
	held        map[string]int // by function, which has a Transport or two for each revision
	byTransport map[*Transport]int
	waiting     []*slotWaiter // oldest first
	refusedAt   time.Time
	heldThen    map[string]int // a copy of held from refusedAt; never modified
}

type slotWaiter struct {
	transport *Transport
	granted   chan struct{}
}

// heldPerFreeSlot is how many slots a function may hold for each one that it leaves.
const heldPerFreeSlot = 8

func newSlots(total int) *slots {
	return &slots{total: total, held: map[string]int{}, byTransport: map[*Transport]int{}}
}

// take reports whether t has got a slot.
func (s *slots) take(t *Transport) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.takeLocked(t)
}

func (s *slots) takeLocked(t *Transport) bool {
	free, held := s.total-s.used, s.held[t.function]
	withinShare := held*(len(s.held)+1) < s.total && held < heldPerFreeSlot*free
	if s.used >= s.total*3/4 && !withinShare {
		return false
	}
	s.used++
	s.held[t.function]++
	s.byTransport[t]++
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
	decrement(s.held, t.function)
	decrement(s.byTransport, t)
	s.waiting = slices.DeleteFunc(s.waiting, func(w *slotWaiter) bool {
		granted := s.takeLocked(w.transport)
		if granted {
			close(w.granted)
		}
		return granted
	})
}

func decrement[K comparable](counts map[K]int, key K) {
	counts[key]--
	if counts[key] == 0 {
		delete(counts, key)
	}
}

// refuse records that t has got no slot, and returns how many its function holds.
func (s *slots) refuse(t *Transport) (held int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now(); now.Sub(s.refusedAt) >= time.Second { // The copy visits every function.
		s.refusedAt, s.heldThen = now, maps.Clone(s.held)
	}
	return s.held[t.function]
}

// LastRefusal returns when a call last failed because the node was short of outbound requests or connections, and how many
// each function held then. The map must not be modified.
func (e *Egress) LastRefusal() (at time.Time, held map[string]int) {
	for _, s := range []*slots{e.requestSlots, e.connSlots} {
		s.mu.Lock()
		if s.refusedAt.After(at) {
			at, held = s.refusedAt, s.heldThen
		}
		s.mu.Unlock()
	}
	return at, held
}

// holdersToEvict returns the transports of functions that hold at least as many slots as t's, and the quiet ones.
func (s *slots) holdersToEvict(t *Transport) []*Transport {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(s.byTransport)), func(other *Transport) bool {
		return s.held[other.function] < s.held[t.function] && !other.isQuiet()
	})
}
