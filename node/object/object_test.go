package object

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

func TestOutputOfASleepingObjectWaitsForASlowCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		life, end := context.WithCancel(t.Context())
		asleep, stop := outputWait(life, mailbox.ErrAsleep)
		defer stop()
		failed, stop := outputWait(life, restarting)
		defer stop()
		if time.Sleep(time.Minute); asleep.Err() != nil || failed.Err() == nil {
			t.Errorf("after a minute, the wait has %v for a sleeping instance and %v for a failed one", asleep.Err(), failed.Err())
		}
		end()
		if time.Sleep(commitWait + time.Second); asleep.Err() == nil {
			t.Error("the wait delays a deploy or a shutdown without limit")
		}
	})
}
