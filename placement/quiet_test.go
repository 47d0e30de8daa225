package placement

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

// quietStage returns a stage whose nodes report their memory, and the regions that have no replica at first.
func quietStage(t *testing.T, size perigee.Bytes) (s *stage, far []string) {
	regions := []string{"fra", "wdc", "syd", "tok", "sao"}
	s = newStage(t, perigee.Policy{}, regions...)
	s.view.Desired.Functions["hello"].Live.Size = size
	for id := range s.view.Observed.Nodes {
		s.set(id, func(p *perigee.Peer) { p.Memory = perigee.GiB })
	}
	s.second()
	return s, slices.DeleteFunc(regions, s.holds)
}

func (s *stage) replicas() []perigee.NodeID {
	return s.fleet.Plan(s.view.Desired.Functions["hello"]).Replicas
}

func (s *stage) holds(region string) bool {
	return slices.ContainsFunc(s.replicas(), func(id perigee.NodeID) bool { return string(id[:3]) == region })
}

// trickle sends requests from a region, so many seconds apart. Like a node, it reports a rounded average every ten seconds.
func (s *stage) trickle(region string, requests, gap int) {
	rate := 0.0
	for i := range requests * gap {
		if i%gap == 0 {
			rate += 1.0 / 60
		}
		rate *= math.Exp(-1.0 / 60)
		if i%10 == 9 {
			s.calls(map[string]float64{region: math.Round(100*rate) / 100})
		}
		s.second()
	}
	s.calls(nil)
}

func (s *stage) idle(d time.Duration) {
	for range 10 {
		s.now = s.now.Add(d / 10)
		s.second()
	}
}

func TestQuietFunctionIsLocalFromFifthRequestForADay(t *testing.T) {
	for _, gap := range []int{20, 300} {
		s, far := quietStage(t, perigee.MiB)
		s.trickle(far[0], 1, 300)
		if s.holds(far[0]) {
			t.Error("a single request attracted a replica")
		}
		for _, region := range slices.Backward(far) {
			s.trickle(region, 4, gap)
			if !s.holds(region) {
				t.Errorf("after four requests from %s, %d s apart: %v", region, gap, s.replicas())
			}
		}
		s.idle(20 * time.Hour)
		if missing := slices.DeleteFunc(far, s.holds); len(missing) > 0 {
			t.Errorf("%v lost their replicas overnight", missing)
		}
		s.idle(10 * time.Hour)
		if got := s.optional(); len(got) > 0 {
			t.Errorf("after more than a day: %v", got)
		}
	}
}

func TestLargeQuietFunctionOnlyMovesItsReplicas(t *testing.T) {
	s, far := quietStage(t, 2*maxSelfContainedBundle)
	for i, requests := range []int{4, 4, 20} {
		s.trickle(far[i], requests, 30)
		if !s.holds(far[i]) || len(s.replicas()) != BaseReplicas {
			t.Fatalf("after requests from %s: %v", far[i], s.replicas())
		}
	}
	moves := len(s.changes)
	for i := range 10 {
		s.trickle(far[i%2], 2, 60)
	}
	if got := len(s.changes) - moves; got > 0 {
		t.Errorf("%d changes between regions with equal demand", got)
	}
}

func TestQuietReplicaLeavesWhenMemoryIsNeeded(t *testing.T) {
	s, far := quietStage(t, perigee.MiB)
	s.trickle(far[0], 4, 20)
	id := s.optional()[0]
	s.set(id, func(p *perigee.Peer) { p.Memory = memoryPerRevisionToKeep })
	s.idle(time.Hour)
	if slices.Contains(s.optional(), id) {
		t.Errorf("%s is still a replica", id)
	}
}

func TestQuietReplicaSurvivesRestartAndChangeOfCoordinator(t *testing.T) {
	s, far := quietStage(t, perigee.MiB)
	coordinator := s.fleet.planner.scalingCoordinator(hashName("hello")).ID
	far = slices.DeleteFunc(far, func(region string) bool { return region == string(coordinator[:3]) })
	s.trickle(far[0], 4, 20)
	for id, old := range s.scalers {
		s.scalers[id] = NewScaler(id)
		s.scalers[id].Restore(old.History())
		s.set(id, func(p *perigee.Peer) { p.Optional = nil })
	}
	s.fleet = NewFleet(s.view)
	s.second()
	if !s.holds(far[0]) {
		t.Fatalf("after a restart of all nodes: %v", s.replicas())
	}
	s.set(coordinator, func(p *perigee.Peer) { p.State = perigee.NodeDead })
	s.idle(time.Hour)
	if !s.in(far[0]) {
		t.Errorf("after the coordinator died: %v", s.replicas())
	}
}

func TestNearestNodeGetsAReplicaAlthoughEveryRouteFollowsItsData(t *testing.T) {
	s, far := quietStage(t, perigee.MiB)
	data := s.replicas()[0]
	s.profile = &Profile{
		Routes:    []RouteProfile{{Name: "GET /", Rates: map[perigee.Region]float64{perigee.Region(far[0]): 1}, Trips: []RoundTrips{queries(5, database)}}},
		Distances: map[string]map[perigee.NodeID]time.Duration{database: {data: time.Millisecond}},
	}
	s.trickle(far[0], 5, 20)
	s.idle(time.Hour)
	if !s.holds(far[0]) || !s.holds(string(data[:3])) {
		t.Errorf("clients in %s, data beside %s: %v", far[0], data, s.replicas())
	}
}

func TestQuietFunctionOnV8Grows(t *testing.T) {
	s, far := quietStage(t, maxSelfContainedBundle)
	m := &s.view.Desired.Functions["hello"].Live.Manifest
	m.Runtime = "v8"
	for id := range s.view.Observed.Nodes {
		s.set(id, func(p *perigee.Peer) { p.Containers.Workerd = "1" })
	}
	for _, region := range far {
		s.trickle(region, 4, 20)
	}
	if got := s.replicas(); len(got) <= BaseReplicas {
		t.Errorf("the replicas are %v", got)
	}
}

func TestQuietFunctionThatCallsOutGrowsOnlyAsASmallModule(t *testing.T) {
	for _, c := range []struct {
		size    perigee.Bytes
		runtime string
		grows   bool
	}{
		{16 * perigee.MiB, "", true},
		{16*perigee.MiB + 1, "", false},
		{perigee.MiB, "v8", false},
	} {
		s, far := quietStage(t, c.size)
		m := &s.view.Desired.Functions["hello"].Live.Manifest
		m.Runtime, m.Outbound = c.runtime, []string{"https://db.example.com"}
		for id := range s.view.Observed.Nodes {
			s.set(id, func(p *perigee.Peer) { p.Containers.Workerd = "1" })
		}
		for _, region := range far {
			s.trickle(region, 4, 20)
		}
		if got := s.replicas(); (len(got) > BaseReplicas) != c.grows {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestLargeQuietFunctionShrinksOnceItCallsOut(t *testing.T) {
	s, far := quietStage(t, 20*perigee.MiB)
	for _, region := range far {
		s.trickle(region, 4, 20)
	}
	s.idle(time.Hour)
	if got := s.replicas(); len(got) <= BaseReplicas {
		t.Fatalf("while it is self-contained: %v", got)
	}

	s.view.Desired.Functions["hello"].Live.Manifest.Outbound = []string{"https://db.example.com"}
	s.idle(time.Hour)
	if got := s.replicas(); len(got) != BaseReplicas {
		t.Errorf("with outbound: %v", got)
	}
}
