package scope

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

// Leases tracks the reads that a guest has made under a primary's lease. A lease relies on clocks, so each such read starts
// a proof that does not, and the guest's writes wait for that proof. Unlike a Gate, Leases does not delay responses.
//
// It must last as long as the guest's memory. The zero value is empty, and so is nil.
type Leases struct {
	whole *Leases // see NewPart

	mu      sync.Mutex // guards the fields below
	pending []leasedRead
	err     error
}

type leasedRead struct {
	primary any
	reader  *Leases
	proved  chan struct{} // also closed after a failure
}

// NewPart returns the Leases of one of the requests that share l. It waits only for its own reads, which also count as reads
// of l. A failed proof fails all parts.
func (l *Leases) NewPart() *Leases { return &Leases{whole: l} }

// Add records a read. primary is a comparable value that identifies a primary and its term. finish must be called once, with
// the result of the proof.
func (l *Leases) Add(primary any) (finish func(error)) {
	read := leasedRead{primary: primary, reader: l, proved: make(chan struct{})}
	return cmp.Or(l.whole, l).add(read)
}

func (l *Leases) add(read leasedRead) (finish func(error)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending = append(l.pending, read)
	return func(err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if err != nil {
			// The cause is not wrapped, because callers would retry after it.
			l.err = fmt.Errorf("the function may have read outdated data, because its primary has lost its majority (%v): repeat the request", err)
		}
		l.pending = slices.DeleteFunc(l.pending, func(other leasedRead) bool { return other == read })
		close(read.proved)
	}
}

// Unproved reports whether a proof is pending or has failed.
func (l *Leases) Unproved() bool {
	pending, err := l.state()
	return len(pending) > 0 || err != nil
}

// Err returns an error once a proof has failed. The guest must never write again.
func (l *Leases) Err() error {
	_, err := l.state()
	return err
}

func (l *Leases) state() ([]leasedRead, error) {
	if l == nil {
		return nil, nil
	}
	if l.whole != nil {
		pending, err := l.whole.state()
		return slices.DeleteFunc(pending, func(read leasedRead) bool { return read.reader != l }), err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.pending), l.err
}

// AwaitLeases must precede each output that may change data, inside or outside the cluster. s may be nil.
func (s *Scope) AwaitLeases(ctx context.Context) error { return s.AwaitOtherLeases(ctx, nil) }

// AwaitOtherLeases is AwaitLeases for a write that only one primary can commit. That commit proves the reads at this primary.
func (s *Scope) AwaitOtherLeases(ctx context.Context, primary any) error {
	if s == nil {
		return nil
	}
	pending, _ := s.Leases.state()
	if len(pending) > 0 {
		defer timeline.From(ctx).Begin(timeline.Replicas, "").End()
	}
	for _, read := range pending {
		if read.primary == primary {
			continue
		}
		s.awaitedLease.Store(true)
		select {
		case <-read.proved:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return s.Leases.Err()
}

// AwaitedLease reports whether the guest has had to wait for the proof of a leased read. s may be nil.
func (s *Scope) AwaitedLease() bool { return s != nil && s.awaitedLease.Load() }
