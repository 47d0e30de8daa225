package timeslice

import (
	"context"
	"time"
)

// Share is one function's claim on a Scheduler.
type Share struct {
	Scheduler *Scheduler
	Function  string
	// Startup selects the function's second share, for the startup of a revision. That needs thousands of slices, so in the
	// first share it would wait behind all shorter work, and a busy function could not be deployed.
	Startup bool
}

func (h Share) key() accountKey { return accountKey{h.Function, h.Startup} }

// Charge counts CPU time that the function has used without a Turn. It does nothing for the zero Share.
func (h Share) Charge(used time.Duration) {
	if s := h.Scheduler; s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.chargeLocked(h.key(), used, time.Now())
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
