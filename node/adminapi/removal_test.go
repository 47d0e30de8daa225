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
			if busy := lock.take(v, removal{node: node, token: token}); busy != want {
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

func TestNodeCannotBlockItsUrgentRemoval(t *testing.T) {
	v := &perigee.View{Desired: &perigee.Desired{Revoked: map[perigee.NodeID]bool{"gone": true}}}
	for _, c := range []struct {
		asker  perigee.NodeID
		urgent bool
		want   perigee.NodeID
	}{
		{"stolen", true, ""},
		{"stolen", false, "other"},
		{"honest", true, "other"},
		{"gone", false, ""},
	} {
		var lock removalLock
		lock.take(v, removal{node: "other", token: "1", asker: c.asker})
		if busy := lock.take(v, removal{node: "stolen", token: "2", urgent: c.urgent}); busy != c.want {
			t.Errorf("%+v: the removal waits for %q", c, busy)
		}
	}
}
