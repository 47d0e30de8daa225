// Package scope ties the work of a host service to the run of the guest that asked for it. A Scope holds the resources
// that must end with that run, and the computation that the guest has to pay for.
//
// A resident instance has one Scope for all of its events, because the host cannot see for which of them a call is made.
// A service must therefore bound what it keeps here, and must not let one event depend on what another has left.
//
// The package starts no goroutines. All methods are safe for concurrent use.
package scope

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Scope is one run of a guest. The zero value is ready, and has no fuel limit.
type Scope struct {
	// Isolate is set before a resident instance runs, and is nil for any other. It keeps further events from starting, or
	// returns nil if several are running already.
	Isolate func() Isolation
	// Gated is set before the guest runs, if all of its output is preceded by AwaitOutput.
	Gated bool
	// OneCall is set if the Scope ends with the call that carries it, as for a container.
	OneCall bool
	// Leases is set before the guest runs, if all of its writes are preceded by AwaitLeases. Otherwise it reads under no lease.
	Leases *Leases

	gate         atomic.Pointer[Gate]
	awaitedLease atomic.Bool
	inputs       atomic.Uint64
	limit, used  atomic.Int64 // the guest's fuel, as of its last Settle
	owedFuel     atomic.Int64
	computed     atomic.Int64 // nanoseconds

	mu        sync.Mutex // guards the fields below
	resources map[any]Resource
	closed    bool
}

// Resource is the state that a service keeps for a Scope. Close must not block.
type Resource interface{ Close() }

// Isolation is a period in which a resident instance works on one event only.
type Isolation interface {
	// Finished reports whether the event is known to be over. It may be called after Release.
	Finished() bool
	// Release lets other events start. Further calls do nothing.
	Release()
}

type contextKey struct{}

// With returns a context that carries s.
func With(ctx context.Context, s *Scope) context.Context {
	return context.WithValue(ctx, contextKey{}, s)
}

// From returns the Scope of a context, or nil.
func From(ctx context.Context) *Scope {
	s, _ := ctx.Value(contextKey{}).(*Scope)
	return s
}

// Resource returns the resource with a key, and calls create if there is none and create is not nil. It returns nil after
// Close.
func (s *Scope) Resource(key any, create func() Resource) Resource {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.resources[key] == nil && create != nil && !s.closed {
		if s.resources == nil {
			s.resources = map[any]Resource{}
		}
		s.resources[key] = create()
	}
	return s.resources[key]
}

// Close closes the resources.
func (s *Scope) Close() {
	s.mu.Lock()
	resources := s.resources
	s.resources, s.closed = nil, true
	s.mu.Unlock()
	for _, r := range resources {
		r.Close()
	}
}

// NoteInput records that the guest has received something, from which it may have learned of another client's write.
func (s *Scope) NoteInput() { s.inputs.Add(1) }

// Inputs returns the number of calls of NoteInput. A proof that the guest's reads are current lasts until it changes.
func (s *Scope) Inputs() uint64 { return s.inputs.Load() }

// Charge records computation that a service has done for the guest.
func (s *Scope) Charge(fuel int64, took time.Duration) {
	s.owedFuel.Add(fuel)
	s.computed.Add(int64(took))
}

// FuelLeft returns the fuel that a service may still use. It is 0 if there is no limit, and otherwise at least 1.
func (s *Scope) FuelLeft() int64 {
	limit := s.limit.Load()
	if limit == 0 {
		return 0
	}
	return max(1, limit-s.used.Load()-s.owedFuel.Load())
}

// Settle returns the fuel that was charged since the last call. The arguments are the guest's fuel limit, or 0, and the
// fuel that it has used apart from the result.
func (s *Scope) Settle(limit, used int64) (owed int64) {
	owed = s.owedFuel.Swap(0)
	s.limit.Store(limit)
	s.used.Store(used + owed)
	return owed
}

// Computed returns the time that the services have charged.
func (s *Scope) Computed() time.Duration { return time.Duration(s.computed.Load()) }
