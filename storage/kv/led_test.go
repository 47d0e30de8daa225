package kv

import (
	"context"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

// No node runs its reconciler after the failure, so no Primary record announces the new primary.
func TestTriggersMoveToNewPrimaryWithoutWaitingForGossip(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "par-1")
	stop := w.run()
	w.must(w.service("fra-1").groups.Found(t.Context(), function))
	w.settled(perigee.GuaranteeMajority)
	stop()
	leads := func(id perigee.NodeID) bool { return w.service(id).groups.Led()[function] != 0 }
	if !leads("fra-1") || leads("ams-1") || leads("par-1") {
		t.Fatal("fra-1 is not the only node that runs the triggers")
	}
	ams, par := w.service("ams-1").groups.WatchLed(t.Context()), w.service("par-1").groups.WatchLed(t.Context())
	w.cutOff("fra-1", true)
	for !leads("ams-1") && !leads("par-1") {
		select {
		case <-ams:
		case <-par:
		}
	}
	w.until("the old primary to stop its triggers", func() bool { return !leads("fra-1") })
	if w.primaryClaim().Node != "fra-1" {
		t.Errorf("the record names %s, so the test proves nothing", w.primaryClaim().Node)
	}
}

func TestTriggersRestartWhenDatabaseIsReplaced(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeSingle, "fra-1")
	s := w.service("fra-1")
	tracker := group.LedTracker{Led: s.groups.Led}
	runs := func() bool { return slices.Contains(tracker.Functions(w.View()), function) }
	if !runs() {
		t.Fatal("the primary runs no triggers")
	}
	st, err := s.groups.AwaitStorage(context.Background())
	w.must(err)
	db, err := st.Replicas.Stage()
	w.must(err)
	w.must(s.createGroupFromDump(t.Context(), st, function, db))
	if runs() {
		t.Error("the triggers keep their positions in the old database")
	}
	if !runs() {
		t.Error("the triggers do not start again")
	}
}
