package peercall

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
)

func memberIn(id perigee.NodeID, state perigee.NodeState) gossip.Member {
	return gossip.Member{Peer: &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id}, State: state}}
}

func TestSelectReportsUnknownNode(t *testing.T) {
	members := []gossip.Member{memberIn("a", perigee.NodeAlive), memberIn("b", perigee.NodeAlive)}
	if got, err := Select(members, "nobody"); err == nil || len(got) != 0 {
		t.Errorf("an unknown node: %v, %v", got, err)
	}
	if got, err := Select(members, "b"); err != nil || len(got) != 1 || got[0].ID != "b" {
		t.Errorf("one node: %v, %v", got, err)
	}
	if got, err := Select(members, ""); err != nil || len(got) != 2 || got[0].ID != "a" {
		t.Errorf("all nodes: %v, %v", got, err)
	}
}

func TestAskAllReportsUnresponsiveNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wait := func(ctx context.Context, _ *perigee.Peer) (None, error) {
			<-ctx.Done()
			return None{}, ctx.Err()
		}
		got := slices.Collect(AskAll(t.Context(), []gossip.Member{memberIn("a", perigee.NodeAlive)}, wait))
		if len(got) != 1 || got[0].Err == nil || got[0].Err.Error() != "no response within 3s" {
			t.Errorf("got %v", got)
		}
	})
}

func TestGatherLimitsConcurrencyAndYieldsInOrderOfArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		sleep := func(_ context.Context, seconds time.Duration) (time.Duration, error) {
			time.Sleep(seconds * time.Second)
			return time.Since(start) / time.Second, nil
		}
		got := slices.Collect(Gather(t.Context(), []time.Duration{9, 3, 1, 2}, 2, sleep))
		want := []Answer[time.Duration, time.Duration]{{3, 3, nil}, {1, 4, nil}, {2, 6, nil}, {9, 9, nil}}
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestLeavingGatherEndsRunningCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ended atomic.Int32
		ask := func(ctx context.Context, node int) (None, error) {
			defer ended.Add(1)
			if node > 0 {
				<-ctx.Done()
				time.Sleep(time.Second)
			}
			return None{}, nil
		}
		for range Gather(t.Context(), []int{0, 1, 2, 3}, 3, ask) {
			break
		}
		if n := ended.Load(); n != 3 {
			t.Errorf("%d calls have ended, want the 3 that were started", n)
		}
	})
}
