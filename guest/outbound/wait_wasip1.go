package outbound

import (
	"context"
	"errors"
	"os"
	"slices"
	"syscall"

	"github.com/perigee-edge/perigee/guest/internal/host"
)

// A module has one thread and no preemption, so the variables in this file need no locks.

const (
	firstDescriptor = 1 << 30 // handles from here on are nonblocking
	maxOpenHandles  = 16      // the gateway's limit

	// maxReadAhead is how much of a response is buffered to free its handle for another request.
	maxReadAhead = 1 << 20
)

// handles tracks the open requests of the current invocation.
var handles struct {
	invocation uint64
	open       []*responseBody
	waiting    int           // goroutines that wait for the network
	changed    chan struct{} // closed when open or waiting decreases; nil if nobody is interested
}

var errInvocationEnded = errors.New("outbound: the request that started this call has ended")

// awaitFreeHandle waits until the gateway would accept another request. Meanwhile it buffers the responses that nobody is
// reading. If those are all too large, waiting could last forever, so it lets the gateway report its limit.
func awaitFreeHandle(ctx context.Context) error {
	for ctx.Err() == nil {
		if handles.invocation != host.Invocations {
			handles.invocation, handles.open, handles.waiting = host.Invocations, nil, 0
		}
		if len(handles.open) < maxOpenHandles || (host.Places != nil && len(handles.open) < host.Places()) {
			return nil
		}
		for _, b := range handles.open {
			b.readAhead()
		}
		if handles.waiting == 0 {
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
	return context.Cause(ctx)
}

// readAhead buffers the response body in a goroutine, until it ends, the buffer is full or its owner needs more.
func (b *responseBody) readAhead() {
	if b.descriptor == nil || b.response == nil || b.reading || b.readingAhead != nil || b.buffered.Len() >= maxReadAhead {
		return
	}
	b.readingAhead = make(chan struct{})
	handles.waiting++
	go func() {
		buf := make([]byte, 16<<10)
		for b.err == nil && !b.reading && b.buffered.Len() < maxReadAhead {
			n, _ := b.receive(buf) // it leaves an error in b.err
			b.buffered.Write(buf[:n])
		}
		close(b.readingAhead)
		b.readingAhead = nil
		b.endWait()
	}()
}

// endWait lowers handles.waiting, unless the request belongs to an earlier invocation.
func (b *responseBody) endWait() {
	if b.invocation == handles.invocation {
		handles.waiting--
	}
	notifyHandlesChanged()
}

func notifyHandlesChanged() {
	if handles.changed != nil {
		close(handles.changed)
		handles.changed = nil
	}
}

// open registers a new request, with the runtime's network poller too if it is nonblocking.
func (b *responseBody) open() {
	handles.open = append(handles.open, b)
	if b.handle >= firstDescriptor {
		b.descriptor = os.NewFile(uintptr(b.handle), "outbound")
		b.stopWatching = context.AfterFunc(b.ctx, func() { b.fail(context.Cause(b.ctx)) })
	}
}

// call runs a host function until it has a result. Other goroutines run in between, while wait blocks this one.
func (b *responseBody) call(wait func(syscall.RawConn, func(uintptr) bool) error, f func() int32) (n int, err error) {
	try := func(uintptr) bool {
		if b.invocation != host.Invocations {
			b.fail(errInvocationEnded)
		} else if err := context.Cause(b.ctx); err != nil {
			b.fail(err)
		}
		if err = b.err; err != nil {
			return true
		}
		code := f()
		n = int(max(code, 0))
		if code < 0 && code != errCodeWouldBlock {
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
	b.endWait()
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
	handles.open = slices.DeleteFunc(handles.open, func(other *responseBody) bool { return other == b })
	notifyHandlesChanged()
	if b.descriptor != nil {
		b.stopWatching()
		b.descriptor.Close() // wakes the goroutines that wait for it
	}
}
