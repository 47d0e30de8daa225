package peercall

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A write was forwarded to another node when this process hands over its directory. The process waits for the response,
// but only for a grace period.
func TestRestartingNodeWaitsLimitedTimeForWriteItForwarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			cause error
			after time.Duration
		}{{ErrRestarts, forwardedWriteGracePeriod}, {context.Canceled, 0}} {
			ctx, cancel := context.WithCancelCause(t.Context())
			out, done := Outlasting(ctx)
			began := time.Now()
			cancel(c.cause)
			<-out.Done()
			if took := time.Since(began); took != c.after || !errors.Is(context.Cause(out), c.cause) {
				t.Errorf("%v: ended after %v with %v, want %v", c.cause, took, context.Cause(out), c.after)
			}
			done()
		}
	})
}
