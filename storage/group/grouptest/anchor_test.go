package grouptest

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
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

		w.kill("fra-1")
		drain("wdc-1", false)
		drain("fra-1", false)
		w.awaitLeader(cell0, "wdc-1")
		w.start("fra-1")
		w.awaitLeader(cell0, "fra-1")
	})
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
