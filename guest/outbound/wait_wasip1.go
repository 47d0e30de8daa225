package outbound

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/guest/internal/host"
)

// A module has one thread and no preemption, so the variables in this file need no locks.

const (
	firstDescriptor = 1 << 30 // handles from here on are nonblocking
	maxOpenHandles  = 16      // the gateway's limit

	// maxReadAhead is how much of a response is buffered to free its handle for another request.
	maxReadAhead = 1 << 20

	// A resident instance has more handles, so beyond the first maxOpenHandles it buffers only this much.
	minReadAhead = 64 << 10

	// A response is quiet after this long without a read. It may be closed after abandonedAfter.
	quietAfter     = 100 * time.Millisecond
	abandonedAfter = 5 * time.Second
)

// handles tracks the open requests of the current invocation.
var handles struct {
	invocation uint64
	open       []*responseBody
	extra      int           // spare handles in use; see reclaimHandles
	waiting    int           // goroutines that wait for the network
	changed    chan struct{} // closed when open or waiting decreases; nil if nobody is interested
}

var errInvocationEnded = errors.New("outbound: the request that started this call has ended")

// awaitFreeHandle waits until the gateway would accept another request. Meanwhile it buffers the responses that nobody is
// reading. If those are all too large, waiting could last forever, so it lets the gateway report its limit. A
// resident instance reclaims handles instead.
func awaitFreeHandle(ctx context.Context) error {
	var reclaim <-chan time.Time
	for ctx.Err() == nil {
		if handles.invocation != host.Invocations {
			handles.invocation, handles.open, handles.waiting = host.Invocations, nil, 0
		}
		if len(handles.open) < maxOpenHandles || (host.Places != nil && len(handles.open) < host.Places()+handles.extra) {
			return nil
		}

		for i, b := range handles.open {
			if i < maxOpenHandles {
				b.readAhead(maxReadAhead)
			} else {
				b.readAhead(minReadAhead)
			}
		}
		resident := host.SparePlaces > 0
		if !resident && handles.waiting == 0 {
			return nil
		}

		if resident && reclaim == nil {
			reclaim = time.After(quietAfter)
		}
		if handles.changed == nil {
			handles.changed = make(chan struct{})
		}
		select {
		case <-handles.changed:
		case <-reclaim:
			reclaim = nil
			reclaimHandles()
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

var errDiscarded = errors.New("outbound: the response was closed, because it was unused while too many others were open")

// reclaimHandles makes room in a resident instance, where no end of a request closes an abandoned response. Such a response
// looks like one with a slow reader, so it is closed only once the spare handles are taken too.
func reclaimHandles() {
	quiet := slices.DeleteFunc(slices.Clone(handles.open), func(b *responseBody) bool {
		return b.response == nil || time.Since(b.usedAt) < quietAfter
	})
	handles.extra = min(len(quiet), host.SparePlaces)
	excess := len(quiet) - handles.extra

	abandoned := slices.DeleteFunc(quiet, func(b *responseBody) bool {
		return b.reading || b.sending || time.Since(b.usedAt) < abandonedAfter
	})
	slices.SortFunc(abandoned, func(a, b *responseBody) int { return a.usedAt.Compare(b.usedAt) })
	abandoned = abandoned[:min(excess, len(abandoned))]
	if len(abandoned) == 0 || len(handles.open) < host.Places()+handles.extra {
		return
	}

	for _, b := range abandoned {
		b.fail(errDiscarded)
	}
	fmt.Fprintf(os.Stderr, "closed %d unused responses to make room for new requests: close each response body\n", len(abandoned))
}

// markUsed records the time for reclaimHandles.
func (b *responseBody) markUsed() {
	if host.SparePlaces > 0 {
		b.usedAt = time.Now()
	}
}

// readAhead buffers the response body in a goroutine, until it ends, the buffer is full or its owner needs more.
func (b *responseBody) readAhead(limit int) {
	canPollBody := b.descriptor != nil && b.response != nil
	hasReader := b.reading || b.readingAhead != nil
	if !canPollBody || hasReader || b.buffered.Len() >= limit {
		return
	}

	b.readingAhead = make(chan struct{})
	handles.waiting++
	go func() {
		buf := make([]byte, 16<<10)
		for b.err == nil && !b.reading && b.buffered.Len() < limit {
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
	handles.extra = min(handles.extra, len(handles.open))
	notifyHandlesChanged()
	if b.descriptor != nil {
		b.stopWatching()
		b.descriptor.Close() // wakes the goroutines that wait for it
	}
}
