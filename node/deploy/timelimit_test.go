package deploy

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeLimitCountsFromTheLastTransferredByte(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timedOut := errors.New("timed out")
		ctx, limit := withTimeLimit(t.Context(), Timeout, timedOut)
		defer limit.stop()

		archive := limit.extendedBy(strings.NewReader("bundle"))
		for range len("bundle") {
			time.Sleep(Timeout / 2)
			if _, err := io.CopyN(io.Discard, archive, 1); err != nil {
				t.Fatal(err)
			}
		}

		lastByte := time.Now()
		<-ctx.Done()
		if waited := time.Since(lastByte); waited != Timeout || !errors.Is(context.Cause(ctx), timedOut) {
			t.Errorf("ended %v after the last byte, want %v: %v", waited, Timeout, context.Cause(ctx))
		}
	})
}
