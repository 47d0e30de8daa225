package gossip

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// figures enables the full-size runs whose results `make bench-cluster` prints.
var figures = os.Getenv("PERIGEE_FIGURES") != ""

// figure prints a line for make bench-cluster.
func figure(name string, value any) {
	if figures {
		fmt.Printf("FIGURE %s %v\n", name, value)
	}
}

// One node gets only 5% of a CPU, and all others lose 10% of their packets. No node may be declared dead.
func TestSlowNodeAndPacketLossCauseNoFalseDeaths(t *testing.T) {
	need.LongOrRace(t)
	size, span := 8, 3*time.Minute
	if figures {
		size, span = 20, 30*time.Minute
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		nodes := w.fleet(size)
		within(t, 60*time.Second, "all see all", func() bool { return allAlive(nodes...) })
		w.net.mu.Lock()
		w.net.loss, w.net.slow = 0.1, nodes[size/2].self
		w.net.mu.Unlock()
		dead := map[[2]perigee.NodeID]bool{}
		deaths, suspected, looks := 0, 0, 0
		for start := time.Now(); time.Since(start) < span; backoff.Sleep(t.Context(), 200*time.Millisecond) {
			for _, n := range nodes {
				for id, p := range n.View().Observed.Nodes {
					pair := [2]perigee.NodeID{n.self, id}
					if p.State == perigee.NodeDead && !dead[pair] {
						deaths++
					}
					if p.State == perigee.NodeSuspect {
						suspected++
					}
					dead[pair] = p.State == perigee.NodeDead
					looks++
				}
			}
		}
		if deaths > 0 {
			t.Errorf("%d times a node took a living one for dead", deaths)
		}
		t.Logf("%d nodes, %s: %d deaths; suspected in %.4f of all looks", size, span, deaths, float64(suspected)/float64(looks))
		figure("false_deaths", deaths)
		figure("false_deaths_trials", size*(size-1))
		w.net.mu.Lock()
		w.net.loss, w.net.slow = 0, ""
		w.net.mu.Unlock()
		stopAll(t, nodes...)
	})
}

// A node that sends but receives nothing accuses all others, and never learns that they have refuted it.
func TestNodeThatReceivesNothingCannotGetPeersDeclaredDead(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.net.delay = 100 * time.Millisecond
		nodes := w.fleet(34)
		within(t, 120*time.Second, "all see all", func() bool { return allAlive(nodes...) })
		deaf, others := nodes[len(nodes)-1], nodes[:len(nodes)-1]
		w.net.mu.Lock()
		w.net.loss, w.net.deaf = 0.15, deaf.self
		w.net.mu.Unlock()
		falseDeaths := map[[2]perigee.NodeID]bool{}
		for start := time.Now(); time.Since(start) < time.Minute; backoff.Sleep(t.Context(), 50*time.Millisecond) {
			for _, n := range others {
				for id, p := range n.View().Observed.Nodes {
					if p.State == perigee.NodeDead && id != deaf.self {
						falseDeaths[[2]perigee.NodeID{n.self, id}] = true
					}
				}
			}
		}
		if !slices.ContainsFunc(others, func(n *testNode) bool { return stateOf(deaf, n.self) == perigee.NodeDead }) {
			t.Error("the deaf node accused nobody")
		}
		if len(falseDeaths) > 0 {
			t.Errorf("%d times a node declared a healthy one dead: %v", len(falseDeaths), falseDeaths)
		}
		for _, n := range others {
			if state := stateOf(n, deaf.self); state == perigee.NodeAlive {
				t.Errorf("%s still considers the deaf node %s", n.self, state)
			}
		}
		w.net.mu.Lock()
		w.net.loss, w.net.deaf = 0, ""
		w.net.mu.Unlock()
		within(t, 120*time.Second, "all see all again", func() bool { return allAlive(nodes...) })
		stopAll(t, nodes...)
	})
}

// The nodes are killed one after another, without leaving gracefully.
func TestKilledNodesAreDetectedQuickly(t *testing.T) {
	// About one detection in 25 takes more than 8 s, so the median needs this many samples.
	size, kills := 14, 7
	if figures {
		size, kills = 50, 5
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		nodes := w.fleet(size)
		within(t, 120*time.Second, "all see all", func() bool { return allAlive(nodes...) })
		var took []time.Duration
		for range kills {
			victim := nodes[len(nodes)-1]
			nodes = nodes[:len(nodes)-1]
			victim.stop(t)
			took = append(took, within(t, 15*time.Second, "all notice", func() bool {
				for _, n := range nodes {
					if stateOf(n, victim.self) != perigee.NodeDead {
						return false
					}
				}
				return true
			}))
			t.Logf("%s is out of %d views after %s", victim.self, len(nodes), took[len(took)-1])
			backoff.Sleep(t.Context(), 10*time.Second)
		}
		slices.Sort(took)
		if median := took[len(took)/2]; median > 8*time.Second { // use the median, because nodes are probed in random order and one detection may be late
			t.Errorf("deaths were noticed after %s", took)
		}
		figure("detect_ms", took[len(took)-1].Milliseconds())
		stopAll(t, nodes...)
	})
}
