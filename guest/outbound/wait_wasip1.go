package outbound

import (
	"context"
	"errors"
	"os"
	"syscall"

	"github.com/perigee-edge/perigee/guest/internal/host"
)

// A module has one thread and no preemption, so the variables in this file need no locks.

const (
	firstDescriptor = 1 << 30 // handles from here on are nonblocking
	maxOpenHandles  = 16      // the gateway's limit
)

// handles counts the open requests of the current invocation.
var handles struct {
	invocation uint64
	open       int
	waiting    int           // goroutines that wait for the network
	changed    chan struct{} // closed when open or waiting decreases; nil if nobody is interested
}

var errInvocationEnded = errors.New("outbound: the request that started this call has ended")

// awaitFreeHandle waits until the gateway would accept another request. If none of the open ones is in progress, waiting
// could last forever, so it lets the gateway report its limit.
func awaitFreeHandle(ctx context.Context) error {
	for ctx.Err() == nil {
		if handles.invocation != host.Invocations {
			handles.invocation, handles.open, handles.waiting = host.Invocations, 0, 0
		}
		if handles.open < maxOpenHandles || handles.waiting == 0 {
			return nil
		}
		if handles.changed == nil {
			handles.changed = make(chan struct{})
		}
		select {
		case <-handles.changed:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// decrement lowers one of the counts in handles, unless the request belongs to an earlier invocation.
func (b *responseBody) decrement(count *int) {
	if b.invocation == handles.invocation {
		*count--
	}
	if handles.changed != nil {
		close(handles.changed)
		handles.changed = nil
	}
}

// open registers a new request, with the runtime's network poller too if it is nonblocking.
func (b *responseBody) open() {
	handles.open++
	if b.handle >= firstDescriptor {
		b.descriptor = os.NewFile(uintptr(b.handle), "outbound")
		b.stopWatching = context.AfterFunc(b.ctx, func() { b.fail(b.ctx.Err()) })
	}
}

// call runs a host function until it has a result. Other goroutines run in between, while wait blocks this one.
func (b *responseBody) call(wait func(syscall.RawConn, func(uintptr) bool) error, f func() int32) (n int, err error) {
	try := func(uintptr) bool {
		if b.invocation != host.Invocations {
			b.fail(errInvocationEnded)
		} else if err := b.ctx.Err(); err != nil {
			b.fail(err)
		}
		if err = b.err; err != nil {
			return true
		}
		code := f()
		if n = int(max(code, 0)); code < 0 && code != errCodeWouldBlock {
			err = hostError(code)
		}
		return code != errCodeWouldBlock
	}
	if try(0) {
		return n, err
	}
	raw, waitErr := b.descriptor.SyscallConn()
	if waitErr != nil {
		return 0, waitErr
	}
	handles.waiting++
	// Closing a descriptor waits for its users, so the callback must not do more than end the wait.
	woken := false
	waitErr = wait(raw, func(uintptr) bool { woken = !woken; return !woken })
	b.decrement(&handles.waiting)
	if waitErr != nil && b.err == nil && b.invocation == host.Invocations {
		return 0, waitErr
	}
	return b.call(wait, f)
}

// fail releases the request, and makes further calls return err. Only the first error counts.
func (b *responseBody) fail(err error) {
	if b.err != nil {
		return
	}
	b.err = err
	if b.invocation == host.Invocations {
		httpClose(b.handle)
	}
	b.decrement(&handles.open)
	if b.descriptor != nil {
		b.stopWatching()
		b.descriptor.Close() // wakes the goroutines that wait for it
	}
}
