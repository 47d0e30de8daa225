package buffers

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

const (
	// localPatience is how long a call waits in all. It leaves a SQL statement a part of its 30 seconds.
	localPatience = 20 * time.Second
	// forwardedPatience ends before the calling node gives the primary up as unreachable.
	forwardedPatience = 7 * time.Second
)

// ErrExhausted is the error of a call that has waited in vain. Services report it with status 503.
var ErrExhausted = errors.New("the node's memory for large results and arguments is in use: try again later, transfer less data at a time, or raise memory in node.toml")

// Caller says whose call a Lease is for.
type Caller struct {
	Function string
	// Request is a comparable value that is the same for calls that may wait for each other. If it is nil, the call stands alone.
	Request any
	// Forwarded says that the call comes from another node or process.
	Forwarded bool
}

// Lease is the memory of one call. Its methods are safe for concurrent use. A nil or released Lease grants everything.
type Lease struct {
	Caller
	budget *Budget

	size     atomic.Int64
	counted  atomic.Bool // the lease has asked the budget
	urgent   atomic.Bool
	doubled  atomic.Bool
	released atomic.Bool

	// The budget's mutex guards these fields.
	small, large int64
	firstWait    time.Time
}

type contextKey struct{}

// Begin returns an empty Lease, and a context that carries it. The caller must call Release.
func (b *Budget) Begin(ctx context.Context, c Caller) (context.Context, *Lease) {
	l := &Lease{Caller: c, budget: b}
	if l.Request == nil {
		l.Request = l
	}
	return context.WithValue(ctx, contextKey{}, l), l
}

// From returns the Lease of a call, or nil.
func From(ctx context.Context) *Lease {
	l, _ := ctx.Value(contextKey{}).(*Lease)
	return l
}

// MarkUrgent raises the limits for a call that holds a lock, for which the holders of the memory may be waiting.
func (l *Lease) MarkUrgent() {
	if l != nil {
		l.urgent.Store(true)
	}
}

// CountTwice doubles all further growth, for a call that is translated from another protocol and back.
func (l *Lease) CountTwice() {
	if l != nil {
		l.doubled.Store(true)
	}
}

// TryGrow adds bytes to the lease, unless it would have to wait.
func (l *Lease) TryGrow(bytes int) bool {
	if l == nil || bytes <= 0 {
		return true
	}
	more := l.weigh(bytes)
	if l.size.Load()+more <= FreeBytes {
		l.size.Add(more)
		return true
	}

	l.counted.Store(true)
	l.budget.mu.Lock()
	defer l.budget.mu.Unlock()
	return l.budget.grantLocked(l, more)
}

// Grow waits until it can add bytes to the lease. The error is ErrExhausted, or the cause of a canceled context.
func (l *Lease) Grow(ctx context.Context, bytes int) error {
	if l.TryGrow(bytes) {
		return nil
	}

	c, deadline := l.budget.enqueue(l, l.weigh(bytes))
	patience := time.Until(deadline)
	if end, ok := ctx.Deadline(); ok { // a timeout would hide the cause
		patience = min(patience, time.Until(end)/10*9)
	}

	err := ErrExhausted
	select {
	case <-c.granted:
		return nil
	case <-time.After(patience):
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if !l.budget.withdraw(c, err == ErrExhausted) {
		return nil
	}
	return err
}

func (l *Lease) weigh(bytes int) int64 {
	if l.doubled.Load() {
		return 2 * int64(bytes)
	}
	return int64(bytes)
}

func (l *Lease) patience() time.Duration {
	if l.Forwarded {
		return forwardedPatience
	}
	return localPatience
}

// Release ends the lease. Further calls do nothing.
func (l *Lease) Release() {
	if l != nil && !l.released.Swap(true) {
		l.shrink(0)
	}
}

// shrink returns all but a number of bytes.
func (l *Lease) shrink(keep int64) {
	if !l.counted.Load() {
		return
	}

	b := l.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	l.size.Store(min(l.size.Load(), keep))
	b.setLocked(l, min(l.small, keep), min(l.large, keep))
	b.dispatchLocked()
}
