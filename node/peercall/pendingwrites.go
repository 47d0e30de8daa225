package peercall

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/gossip"
)

// ErrRestarts is returned for requests that fail because an upgrade has handed the data directory to a new process.
var ErrRestarts = errors.New("the node is restarting: try again")

// isRestartError reports whether a request failed because of an in-place upgrade.
func isRestartError(ctx context.Context, err error) bool {
	if err == nil {
		return false
	}
	return errors.Is(err, ErrRestarts) || errors.Is(context.Cause(ctx), ErrRestarts) || gossip.RuleOf(err) == gossip.RuleRestart
}

// OrRestarts returns ErrRestarts if an in-place upgrade caused err, and otherwise err.
func OrRestarts(ctx context.Context, err error) error {
	if isRestartError(ctx, err) {
		return ErrRestarts
	}
	return err
}

// PendingWrites tracks pending writes: requests from peers and users that modify the data directory. An upgrade cancels them.
// Each request has then either been committed or fails with ErrRestarts and has no effect.
type PendingWrites struct {
	ctx    context.Context // canceled with ErrRestarts
	cancel context.CancelCauseFunc

	mu      sync.Mutex // guards stopped, so that running.Add cannot race with running.Wait
	stopped bool
	running sync.WaitGroup
}

// NewPendingWrites returns a tracker that accepts requests until Stop is called.
func NewPendingWrites() *PendingWrites {
	e := &PendingWrites{}
	e.ctx, e.cancel = context.WithCancelCause(context.Background())
	return e
}

// tryBegin registers a request. It returns false after Stop.
func (e *PendingWrites) tryBegin() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.stopped {
		e.running.Add(1)
	}
	return !e.stopped
}

// Handler tracks the requests to h. Requests that arrive after Stop go to refuse.
func (e *PendingWrites) Handler(h http.Handler, refuse http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !e.tryBegin() {
			refuse(w, r)
			return
		}
		defer e.running.Done()
		ctx, cancel := context.WithCancelCause(r.Context())
		defer cancel(nil)
		defer context.AfterFunc(e.ctx, func() { cancel(ErrRestarts) })()
		h.ServeHTTP(w, r.WithContext(ctx))
	})
}

// Stop cancels all pending writes and waits until they have responded or ctx is canceled.
func (e *PendingWrites) Stop(ctx context.Context) {
	e.mu.Lock()
	e.stopped = true
	e.mu.Unlock()
	e.cancel(ErrRestarts)
	done := make(chan struct{})
	go func() {
		e.running.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// forwardedWriteGracePeriod is how long an upgrade waits for the result of a write that was forwarded to a peer.
const forwardedWriteGracePeriod = 20 * time.Second

// Outlasting returns a context for a write that is forwarded to a peer. An upgrade cancels it only after a delay,
// because the peer continues with the write. A client that was told to retry too early could apply the write twice or
// out of order.
func Outlasting(ctx context.Context) (context.Context, context.CancelFunc) {
	out, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), ErrRestarts) {
			Pause(out, forwardedWriteGracePeriod)
		}
		cancel(context.Cause(ctx))
	})
	return out, func() {
		stop()
		cancel(nil)
	}
}
