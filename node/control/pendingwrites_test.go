package control

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// TestForwardedWriteGetsGraceDuringRestart passes a write on to another node while this process gives up the directory: the other's word is waited
// for, but for one that never comes.
func TestForwardedWriteGetsGraceDuringRestart(t *testing.T) {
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
