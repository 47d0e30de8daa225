package runtime

import (
	"context"
	"testing"
	"testing/synctest"
)

func TestBusyObjectDoesNotKeepOthersFromStarting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*objectStartTime)
		defer cancel()
		starts := make(chan struct{}, 1)
		busy, err := acquireObjectStart(ctx, starts)
		if err != nil {
			t.Fatal(err)
		}
		next, err := acquireObjectStart(ctx, starts)
		if err != nil {
			t.Fatal(err)
		}
		defer next()
		if busy(); len(starts) != 1 {
			t.Error("the busy instance has released the place of the next one")
		}
	})
}
