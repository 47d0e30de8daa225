package placement

import (
	"math/rand/v2"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// Every node has room here, which is the worst case. A node downloads the bundle when it first becomes a replica.
func TestDeployOnAThousandNodesHasOneTransferPerRegion(t *testing.T) {
	v := RandomCluster(rand.New(rand.NewPCG(1, 0)), 1000, 0)
	fn := NewFunction("shop", perigee.Policy{})
	v.Desired.Functions[fn.Name] = fn
	regions := v.Desired.Regions.All()
	c := NewSimulation(v)

	downloaded := map[perigee.NodeID]bool{}
	step := func() {
		c.Tick()
		for _, id := range c.Fleet.Plan(fn).Replicas {
			downloaded[id] = true
		}
		for _, r := range regions {
			if id := c.Fleet.AdvanceReplica(fn, r.Code); id != "" {
				downloaded[id] = true
			}
		}
	}
	for range 5 {
		step()
	}
	t.Logf("%d replicas and transfers on %d nodes in %d regions", len(downloaded), len(v.Observed.Nodes), len(regions))
	if len(downloaded) != len(regions) || len(c.Fleet.Plan(fn).Replicas) != placement.BaseReplicas {
		t.Errorf("%d transfers for %d regions, and the deploy waits for %v", len(downloaded), len(regions), c.Fleet.Plan(fn).Replicas)
	}

	// The loss of a tenth of the nodes moves only their own replicas.
	lost := 0
	for i, p := range v.Observed.ByID() {
		if i%10 == 0 {
			c.UpdateNode(p.ID, func(p *perigee.Peer) { p.State = perigee.NodeDead })
			if downloaded[p.ID] {
				lost++
			}
		}
	}
	step()
	if extra := len(downloaded) - len(regions); lost == 0 || extra > lost+placement.BaseReplicas {
		t.Errorf("%d further transfers after %d replicas were lost", extra, lost)
	}
}
