package node

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
)

// recordingPrimer is near only to lon-1.
type recordingPrimer chan primedLink

func (recordingPrimer) MinRTT(id perigee.NodeID) (time.Duration, bool) {
	if id == "lon-1" {
		return 13 * time.Millisecond, true
	}
	return 100 * time.Millisecond, true
}

func (p recordingPrimer) PrimeHops(_ context.Context, id perigee.NodeID) error {
	p <- primedLink{id, true}
	return nil
}

func (p recordingPrimer) PrimeControl(_ context.Context, id perigee.NodeID) error {
	p <- primedLink{id, false}
	return nil
}

func TestLongLinksOfAPrimaryArePrimedOnceForEachStart(t *testing.T) {
	for self, want := range map[perigee.NodeID]primedLink{"fra-1": {"wdc-1", false}, "wdc-1": {"fra-1", true}} {
		synctest.Test(t, func(t *testing.T) {
			cluster, primed := viewtest.New(perigee.Manifest{Name: "shop"}), make(recordingPrimer, 1000)
			cluster.AddNodes(feature.Level, "fra-1", "lon-1", "wdc-1")
			cluster.AddNodes(uint32(feature.Priming)-1, "syd-1")
			cluster.Claim("shop", &perigee.Home{Node: "fra-1", Number: 1 << 44})
			go primeLinks(t.Context(), self, cluster.View, primed, slog.New(slog.DiscardHandler))
			for range 2 {
				time.Sleep(time.Minute)
				if n := len(primed); n != 1 || <-primed != want {
					t.Fatalf("%s has primed %d links, want only %v", self, n, want)
				}
				cluster.ChangePeer(want.to, func(p *perigee.Peer) { p.State = perigee.NodeDead })
				time.Sleep(time.Minute)
				cluster.ChangePeer(want.to, func(p *perigee.Peer) { p.State = perigee.NodeAlive })
			}
		})
	}
}
