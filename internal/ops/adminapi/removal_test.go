package adminapi

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestNodeRemovalBlocksOtherRemovalsUntilDoneCancelledOrExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lock removalLock
		v := &perigee.View{Desired: &perigee.Desired{Revoked: map[perigee.NodeID]bool{}}}
		take := func(node perigee.NodeID, token string, want perigee.NodeID) {
			t.Helper()
			if busy := lock.take(v, node, token); busy != want {
				t.Errorf("the removal of %s waits for %q, want %q", node, busy, want)
			}
		}
		take("a", "1", "")
		take("a", "1", "")
		take("b", "2", "a")
		lock.release("2")
		take("b", "2", "a")
		v.Desired.Revoked["a"] = true
		take("b", "2", "")
		lock.release("2")
		take("c", "3", "")
		take("d", "4", "c")
		time.Sleep(admin.RemovalLockLifetime)
		take("d", "4", "")
	})
}
