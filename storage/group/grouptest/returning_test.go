package grouptest

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/placement/ingress"
)

func TestPrimaryWithSocketsReturnsOnceClientsKnowTheGatewayOfItsRegion(t *testing.T) {
	const secondAddress = "192.0.2.9:443"
	addGateway := func(w *world) {
		w.AddNodes(feature.Level, "fra-2")
		w.ChangePeer("fra-2", func(p *perigee.Peer) { p.HTTPS, p.Full = secondAddress, true })
	}

	for _, tt := range []struct {
		name                                 string
		prepare                              func(w *world)
		noSocket, movedCell, suspected, move bool
		waits                                bool
	}{
		{name: "sockets", waits: true},
		{name: "a cell that an operator has moved", movedCell: true, waits: true},
		{name: "the other gateway fails its checks", waits: true, prepare: func(w *world) {
			addGateway(w)
			w.ChangePeer("wdc-1", func(p *perigee.Peer) { p.Checks = map[string]string{secondAddress: "timeout"} })
		}},
		{name: "the other gateway works", prepare: addGateway},
		{name: "no sockets", noSocket: true},
		{name: "no GeoDNS", prepare: func(w *world) { w.ChangePeer("wdc-1", func(p *perigee.Peer) { p.DNS = "" }) }},
		{name: "no gateway", prepare: func(w *world) { w.ChangePeer("fra-1", func(p *perigee.Peer) { p.HTTPS = "" }) }},
		{name: "the node is only suspected", suspected: true},
		{name: "an operator moves it", move: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inWorld(t, nodes{"fra-1", "syd-1", "wdc-1"}, func(t *testing.T, w *world) {
				w.awaitMembers(cell0, "fra-1", "syd-1", "wdc-1")
				key := cell0
				if tt.movedCell {
					key = w.ensure("syd-1", objectid.Anywhere)
					w.must(w.node("fra-1").Move(t.Context(), key, "fra-1"))
				}
				w.ChangePeer("fra-1", func(p *perigee.Peer) { p.HTTPS = "192.0.2.1:443" })
				w.ChangePeer("wdc-1", func(p *perigee.Peer) { p.DNS = "192.0.2.2:53" })
				if tt.prepare != nil {
					tt.prepare(w)
				}
				if !tt.noSocket {
					for _, id := range (nodes{"syd-1", "wdc-1"}) {
						w.node(id).TrackSocket(key.String(), "wdc", func() (_, _ int64) { return 0, 0 })
					}
				}

				var want time.Duration
				if tt.waits {
					want = ingress.ResolverCacheTime + ingress.BrowserCacheTime
				}
				for range 2 {
					time.Sleep(3 * time.Minute) // the region has been in DNS for longer than any cache lasts
					w.kill("fra-1")
					if tt.suspected {
						w.ChangePeer("fra-1", func(p *perigee.Peer) { p.State = perigee.NodeSuspect })
					}
					time.Sleep(30 * time.Second) // another node takes over, and fra-1 is not yet replaced

					w.start("fra-1")
					back := time.Now()
					if tt.move {
						w.must(w.node("wdc-1").Move(t.Context(), key, "fra-1"))
					}
					w.awaitLeader(key, "fra-1")
					if took := time.Since(back); took < want || took > want+10*time.Second {
						t.Fatalf("the primary returned after %v, want about %v", took, want)
					}
				}
			})
		})
	}
}

// withGeoDNS gives fra-1, the anchor of cell 0, the only gateway. Both other nodes have a socket with the given traffic.
func (w *world) withGeoDNS(origin perigee.Region, traffic func() (_, _ int64)) {
	w.ChangePeer("fra-1", func(p *perigee.Peer) { p.HTTPS = "192.0.2.1:443" })
	w.ChangePeer("wdc-1", func(p *perigee.Peer) { p.DNS = "192.0.2.2:53" })
	for _, id := range (nodes{"syd-1", "wdc-1"}) {
		w.node(id).TrackSocket(cell0.String(), origin, traffic)
	}
}

func TestNodeThatHasJustStartedDoesNotWaitForDNSCaches(t *testing.T) {
	inWorld(t, nodes{"fra-1", "syd-1", "wdc-1"}, func(t *testing.T, w *world) {
		w.awaitMembers(cell0, "fra-1", "syd-1", "wdc-1")
		w.kill("syd-1", "wdc-1")
		w.start("syd-1", "wdc-1")
		time.Sleep(3 * time.Second) // gossip has not yet told them of the gateway
		w.withGeoDNS("fra", func() (_, _ int64) { return 0, 0 })
		w.awaitMembers(cell0, "fra-1", "syd-1", "wdc-1")

		w.kill("fra-1")
		w.ChangePeer("fra-1", func(p *perigee.Peer) { p.State = perigee.NodeSuspect }) // it stays in DNS
		time.Sleep(30 * time.Second)
		w.start("fra-1")
		back := time.Now()
		w.awaitLeader(cell0, "fra-1")
		if took := time.Since(back); took > 10*time.Second {
			t.Fatalf("the primary returned after %v, want no wait", took)
		}
	})
}

func TestPrimaryThatWaitsToReturnDoesNotFollowItsTraffic(t *testing.T) {
	inWorld(t, nodes{"fra-1", "syd-1", "wdc-1"}, func(t *testing.T, w *world) {
		w.awaitMembers(cell0, "fra-1", "syd-1", "wdc-1")
		// During the outage, the users of fra enter through another region.
		start := time.Now()
		w.withGeoDNS("syd", func() (_, _ int64) { return time.Since(start).Milliseconds(), 0 })
		w.kill("fra-1")
		time.Sleep(4 * time.Minute)

		w.start("fra-1")
		time.Sleep(ingress.ResolverCacheTime + ingress.BrowserCacheTime)
		w.awaitLeader(cell0, "fra-1")
	})
}
