package grouptest

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/ingress"
)

func TestPrimaryStaysNearItsRegionAndReturnsDespiteSockets(t *testing.T) {
	inWorld(t, nodes{"fra-1", "syd-1", "wdc-1"}, func(t *testing.T, w *world) {
		for _, id := range (nodes{"syd-1", "wdc-1"}) {
			w.node(id).TrackSocket(chat, "fra", func() (_, _ int64) { return 0, 0 })
		}
		drain := func(id perigee.NodeID, on bool) { w.ChangePeer(id, func(p *perigee.Peer) { p.Draining = on }) }
		drain("wdc-1", true)
		drain("fra-1", true)
		w.awaitLeader(cell0, "syd-1")
		drain("wdc-1", false)
		drain("fra-1", false)
		time.Sleep(20 * time.Second)
		if !w.node("syd-1").Leads(chat) {
			t.Fatal("a function with earlier defaults has lost its sockets")
		}

		w.kill("fra-1")
		w.deploy(func(m *perigee.Manifest) { m.Compatibility = "0.6" })
		w.awaitLeader(cell0, "wdc-1")
		w.start("fra-1")
		w.awaitLeader(cell0, "fra-1")
	})
}

func TestPrimaryWithSocketsReturnsOnceClientsKnowTheGatewayOfItsRegion(t *testing.T) {
	for _, tt := range []struct {
		name                             string
		noDNS, noSocket, noGateway, move bool
		secondGateway                    bool
		waits                            bool
	}{
		{name: "sockets", waits: true},
		{name: "no sockets", noSocket: true},
		{name: "no GeoDNS", noDNS: true},
		{name: "no gateway in the region", noGateway: true},
		{name: "a gateway has stayed up", secondGateway: true},
		{name: "an operator moves it", move: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inWorld(t, nodes{"fra-1", "syd-1", "wdc-1"}, func(t *testing.T, w *world) {
				w.deploy(func(m *perigee.Manifest) { m.Compatibility = "0.6" })
				w.awaitMembers(cell0, "fra-1", "syd-1", "wdc-1")
				listen := func(p *perigee.Peer) { p.HTTPS = "192.0.2.1:443" }
				if !tt.noGateway {
					w.ChangePeer("fra-1", listen)
				}
				if tt.secondGateway {
					w.AddNodes(feature.Level, "fra-2")
					w.ChangePeer("fra-2", func(p *perigee.Peer) { listen(p); p.Full = true })
				}
				if !tt.noDNS {
					w.ChangePeer("wdc-1", func(p *perigee.Peer) { p.DNS = "192.0.2.2:53" })
				}
				if !tt.noSocket {
					w.node("wdc-1").TrackSocket(chat, "wdc", func() (_, _ int64) { return 0, 0 })
				}

				for range 2 {
					time.Sleep(3 * time.Minute)
					w.kill("fra-1")
					w.awaitLeader(cell0, "wdc-1")
					time.Sleep(30 * time.Second)
					w.start("fra-1")
					back := time.Now()
					if tt.move {
						w.must(w.node("wdc-1").Move(t.Context(), cell0, "fra-1"))
					}
					w.awaitLeader(cell0, "fra-1")

					var want time.Duration
					if tt.waits {
						want = ingress.ResolverCacheTime + ingress.BrowserCacheTime
					}
					if took := time.Since(back); took < want || took > want+10*time.Second {
						t.Fatalf("the primary returned after %v, want about %v", took, want)
					}
				}
			})
		})
	}
}

func TestResigningPrimaryChoosesTheNearestVoter(t *testing.T) {
	inWorld(t, nodes{"fra-1", "syd-1", "wdc-1"}, func(t *testing.T, w *world) {
		for _, id := range (nodes{"fra-1", "syd-1"}) {
			w.must(w.node(id).Move(t.Context(), cell0, id))
			time.Sleep(time.Minute) // a node is not offered the leadership twice in a row
			w.node(id).Release()
			w.kill(id)
			w.awaitLeader(cell0, "wdc-1")
			w.start(id)
			w.awaitLeader(cell0, id)
		}
	})
}

func TestPromotedPrimaryReturnsToTheRegionOfARemovedOne(t *testing.T) {
	inWorld(t, nodes{"fra-1", "syd-1", "wdc-1"}, func(t *testing.T, w *world) {
		w.deploy(func(m *perigee.Manifest) { m.Compatibility = "0.6" })
		w.awaitMembers(cell0, "fra-1", "syd-1", "wdc-1")
		w.kill("fra-1", "wdc-1")
		time.Sleep(time.Minute)
		w.Change(func(d *perigee.Desired, o *perigee.Observed) {
			d.Revoked = map[perigee.NodeID]bool{"fra-1": true, "wdc-1": true}
			delete(o.Nodes, "fra-1")
			delete(o.Nodes, "wdc-1")
		})
		w.must(w.node("syd-1").Promote(t.Context(), cell0, false))
		for _, id := range (nodes{"wdc-2", "fra-2"}) {
			w.AddNodes(feature.Level, id)
			w.start(id)
			w.awaitLeader(cell0, id)
			for range 30 {
				time.Sleep(time.Second)
				if !w.node(id).Leads(chat) {
					t.Fatalf("the primary has left %s", id)
				}
			}
		}
	})
}

func TestReplacedPrimaryFindsItsSuccessorWithoutRoomForRecords(t *testing.T) {
	inWorld(t, nodes{"fra-1", "ams-1", "par-1", "wdc-1"}, func(t *testing.T, w *world) {
		const full = perigee.NodeID("fra-1")
		w.count(full, cell0, 1)
		time.Sleep(5 * time.Second) // the record names a standby
		stale := w.View().Desired
		w.full.Store(full, true)
		w.ChangePeer(full, func(p *perigee.Peer) { p.Full = true })
		w.awaitMembers(cell0, "ams-1", "par-1", "wdc-1")
		w.frozen.Store(full, &perigee.View{Desired: stale, Observed: w.View().Observed})
		w.count(full, cell0, 2)
	})
}
