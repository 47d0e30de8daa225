package timeslice

import (
	"context"
	"time"
)

// Share is one function's claim on a Scheduler.
type Share struct {
	Scheduler *Scheduler
	Function  string
}

// Charge counts CPU time that the function has used without a Turn. It does nothing for the zero Share.
func (h Share) Charge(used time.Duration) {
	if s := h.Scheduler; s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.chargeLocked(h.Function, used, time.Now())
	}
}

type contextKey struct{}

// With returns a context for work on behalf of a function.
func With(ctx context.Context, h *Share) context.Context {
	return context.WithValue(ctx, contextKey{}, h)
}

// From returns the Share of a context, or the zero Share.
func From(ctx context.Context) Share {
	if h, ok := ctx.Value(contextKey{}).(*Share); ok {
		return *h
	}
	return Share{}
}
