package node

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
)

// recordingPrimer is near only to lon-1.
type recordingPrimer struct {
	mu    sync.Mutex
	calls map[primedLink]int
}

func (*recordingPrimer) MinRTT(id perigee.NodeID) (time.Duration, bool) {
	if id == "lon-1" {
		return 13 * time.Millisecond, true
	}
	return 100 * time.Millisecond, true
}

func (p *recordingPrimer) KeepPrimed(_ context.Context, id perigee.NodeID, forHops bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls[primedLink{id, forHops}]++
}

func (p *recordingPrimer) callsAfterAWhile() map[primedLink]int {
	time.Sleep(3 * primingInterval)
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.calls)
}

func holdRevision(p *perigee.Peer) {
	p.Revisions = map[perigee.RevisionID]perigee.Warmth{"r": perigee.Warm}
}

func TestLongLinksToPrimariesAndWorkersAreChosenOnce(t *testing.T) {
	for self, want := range map[perigee.NodeID]map[primedLink]int{
		"fra-1": {{"wdc-1", false}: 1, {"tok-1", false}: 1, {"tok-1", true}: 1},
		"wdc-1": {{"fra-1", false}: 1, {"fra-1", true}: 1, {"tok-1", true}: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster, primer := viewtest.New(perigee.Manifest{Name: "shop"}), &recordingPrimer{calls: map[primedLink]int{}}
			cluster.AddNodes(feature.Level, "fra-1", "lon-1", "wdc-1", "tok-1")
			cluster.ChangePeer("tok-1", holdRevision)
			cluster.Claim("shop", &perigee.Primary{Node: "fra-1", Number: 1 << 44})
			go primeLinks(t.Context(), self, cluster.View, primer)
			for _, state := range []perigee.NodeState{perigee.NodeAlive, perigee.NodeDead, perigee.NodeAlive} {
				cluster.ChangePeer("tok-1", func(p *perigee.Peer) { p.State = state })
				if got := primer.callsAfterAWhile(); !maps.Equal(got, want) {
					t.Fatalf("%s has primed %v, want %v", self, got, want)
				}
			}
		})
	}
}

func TestLargeClusterPrimesFewLinksAndKeepsRoomForPrimaries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, primer := viewtest.New(perigee.Manifest{Name: "shop"}), &recordingPrimer{calls: map[primedLink]int{}}
		cluster.AddNodes(feature.Level, "fra-1")
		for i := range 40 {
			id := perigee.NodeID(fmt.Sprint("syd-", i))
			cluster.AddNodes(feature.Level, id)
			cluster.ChangePeer(id, holdRevision)
		}
		go primeLinks(t.Context(), "fra-1", cluster.View, primer)
		if got := primer.callsAfterAWhile(); len(got) != maxPrimedLinks/2 {
			t.Errorf("without a primary, the links are %v", got)
		}
		cluster.Claim("shop", &perigee.Primary{Node: "fra-1", Number: 1 << 44})
		if got := primer.callsAfterAWhile(); len(got) != maxPrimedLinks {
			t.Errorf("as a primary, the links are %v", got)
		}
	})
}
