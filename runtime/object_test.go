package runtime

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestBusyObjectDoesNotKeepOthersFromStarting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*objectStartTime)
		defer cancel()
		starts := make(chan struct{}, 1)
		busy, err := acquireObjectStart(ctx, starts, false)
		if err != nil {
			t.Fatal(err)
		}
		next, err := acquireObjectStart(ctx, starts, false)
		if err != nil {
			t.Fatal(err)
		}
		defer next()
		if busy(); len(starts) != 1 {
			t.Error("the busy instance has released the place of the next one")
		}
	})
}

func TestObjectThatCannotStartInTimeIsRefusedUnlessItHasSockets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		starts := make(chan struct{}, 1)
		starts <- struct{}{}
		time.AfterFunc(3*objectStartWait, func() { <-starts })
		if _, err := acquireObjectStart(t.Context(), starts, false); !errors.Is(err, ErrOverloaded) {
			t.Fatalf("without sockets: %v", err)
		}
		done, err := acquireObjectStart(t.Context(), starts, true)
		if err != nil {
			t.Fatalf("with sockets: %v", err)
		}
		done()
	})
}
