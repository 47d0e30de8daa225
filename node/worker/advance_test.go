package worker

import (
	"errors"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestAdvanceReplicasNeedMoreRoomToStartThanToStay(t *testing.T) {
	s := newSingle(t)
	s.rep.cfg.Disk.size.Store(int64(100 * perigee.GiB))
	for _, c := range []struct {
		memory, disk perigee.Bytes
		loaded       int
		starts       bool
		stays        bool
	}{
		{perigee.GiB, 50 * perigee.GiB, 30, true, true},
		{perigee.GiB, 50 * perigee.GiB, 31, false, true},
		{perigee.GiB, 50 * perigee.GiB, 48, false, true},
		{perigee.GiB, 50 * perigee.GiB, 49, false, false},
		{perigee.GiB, 3 * perigee.GiB, 1, false, true},
		{perigee.GiB, perigee.GiB, 1, false, false},
		{0, 50 * perigee.GiB, 0, false, true},
	} {
		s.rep.cfg.Disk.freeBytes = c.disk
		if room := s.rep.roomForAdvanceReplicas(s.viewWithMemory(c.memory), c.loaded); (room > 0) != c.starts || (room >= 0) != c.stays {
			t.Errorf("%+v: the room is %d", c, room)
		}
	}

	s.rep.cfg.Disk.freeBytes = 50 * perigee.GiB
	s.deploy(s.pack("a", wasmtest.Answer("a"), perigee.Policy{}))
	if room := s.rep.roomForAdvanceReplicas(s.viewWithMemory(perigee.GiB), 48); room >= 0 {
		t.Errorf("the memory of guests does not count: the room is %d", room)
	}
}

func (s *single) viewWithMemory(memory perigee.Bytes) *perigee.View {
	self := &perigee.Peer{Row: perigee.Row{Memory: memory}}
	return &perigee.View{Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{s.ID(): self}}}
}

func TestAdvanceReplicaLoadsAfterTheRolloutAndAllOtherLoads(t *testing.T) {
	s := newSingle(t)
	rev := s.declare(s.pack("a", wasmtest.Answer("a"), perigee.Policy{}))
	view := s.Gossip.View()
	fn := view.Desired.Functions["a"]
	want := func(when string, room perigee.Bytes, loads bool) {
		t.Helper()
		if got := s.rep.loadsInAdvance(view, fn, rev, perigee.Absent, room); got != loads {
			t.Errorf("%s: loads = %v", when, got)
		}
	}

	s.rep.initialLoadsDone = true
	want("during the rollout", perigee.GiB, false)
	s.rep.cfg.Rollouts.snapshot.Store(&rolloutSet{view: view})
	want("after the rollout", perigee.GiB, true)
	want("without room", 0, false)
	if s.rep.loadsInAdvance(view, fn, rev, perigee.Held, perigee.GiB) {
		t.Error("a planned replica loads the code before it has stored the bundle")
	}

	s.rep.initialLoadsDone = false
	want("during the node's start", perigee.GiB, false)
	s.rep.initialLoadsDone, s.rep.replicationInProgress["other"] = true, true
	want("during another load", perigee.GiB, false)

	s.rep.backoffs[rev.ID] = retryBackoff{err: errors.New("refused")}
	want("after a failure, whose backoff must last", 0, true)
}
