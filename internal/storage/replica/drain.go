package replica

import (
	"context"
	"sync"
	"time"
)

// A SQL transaction lives in the leader's memory until it is committed. A planned handover therefore refuses new ones and
// lets the running ones finish.

const (
	// maxDrain is how long a handover waits for running transactions.
	maxDrain = time.Second
	// transferTime is how long Raft tries a transfer of leadership.
	transferTime = electionTicks * tickInterval
)

// holds counts the work that a handover waits for.
type holds struct {
	mu           sync.Mutex // guards the fields below
	count        int
	refusedSince time.Time
	refusedUntil time.Time
}

// Hold delays a planned handover until release is called, for up to a second. It returns ErrNotLeader if a handover has begun.
func (g *Group) Hold() (release func(), err error) {
	h := &g.holds
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Now().Before(h.refusedUntil) {
		return nil, ErrNotLeader
	}
	h.count++
	return sync.OnceFunc(func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.count--
	}), nil
}

// drain refuses new holds for a while, and reports whether a handover may start. The caller repeats it until then.
func (h *holds) drain() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if !now.Before(h.refusedUntil) {
		h.refusedSince = now
	}
	h.refusedUntil = now.Add(transferTime)
	return h.count == 0 || now.Sub(h.refusedSince) >= maxDrain
}

// admit ends the refusal of holds.
func (h *holds) admit() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.refusedUntil = time.Time{}
}

func (h *holds) awaitDrained(ctx context.Context) {
	for !h.drain() && ctx.Err() == nil {
		time.Sleep(tickInterval / 20)
	}
}
