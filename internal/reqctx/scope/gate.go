package scope

import (
	"context"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

// Gate keeps a guest's output back while the guest knows something that may turn out to be false, such as a commit that is
// not replicated yet.
type Gate interface {
	// Holds reports whether Await may block or fail.
	Holds() bool
	// Await returns once everything that the guest has been told so far is certain. After an error, the output must not leave.
	Await(ctx context.Context) error
}

// SetGate makes all further output wait for g. It requires Gated.
func (s *Scope) SetGate(g Gate) { s.gate.Store(&g) }

// HoldsOutput reports whether AwaitOutput may block or fail. s may be nil.
func (s *Scope) HoldsOutput() bool {
	if s == nil {
		return false
	}
	g := s.gate.Load()
	return g != nil && (*g).Holds()
}

// AwaitOutput must precede each output of a guest whose Scope is Gated, apart from its log. s may be nil.
func (s *Scope) AwaitOutput(ctx context.Context) error {
	if !s.HoldsOutput() {
		return nil
	}
	defer timeline.From(ctx).Begin(timeline.Replicas, "").End()
	return (*s.gate.Load()).Await(ctx)
}
