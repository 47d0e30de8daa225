package deploy

import (
	"context"
	"io"
	"time"
)

// timeLimit ends a deploy or a placement change that takes too long. It restarts whenever a transfer makes progress, so that
// a slow link cannot use up the time for compiling. The receiver of a transfer detects a stall much sooner.
type timeLimit struct {
	timer    *time.Timer
	duration time.Duration
	cancel   context.CancelCauseFunc
}

// withTimeLimit returns a context that ends with cause when the limit expires. The caller must call stop.
func withTimeLimit(ctx context.Context, duration time.Duration, cause error) (context.Context, *timeLimit) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(duration, func() { cancel(cause) })
	return ctx, &timeLimit{timer: timer, duration: duration, cancel: cancel}
}

// extendedBy returns a reader that restarts the limit whenever r delivers data.
func (l *timeLimit) extendedBy(r io.Reader) io.Reader { return io.TeeReader(r, l) }

// Write restarts the limit.
func (l *timeLimit) Write(b []byte) (int, error) {
	l.timer.Reset(l.duration)
	return len(b), nil
}

func (l *timeLimit) stop() {
	l.timer.Stop()
	l.cancel(nil)
}
