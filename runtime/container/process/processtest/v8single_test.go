package processtest

import (
	"net/http"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestSingleInstanceOnV8ServesEveryGatewayAndFailsOver(t *testing.T) {
	needWorkerd(t)
	config := devcluster.Config{Regions: []perigee.Region{"fra", "ams", "lon"}, NoLatency: true}
	c := cluster{Cluster: clustertest.Start(t, config), t: t} // workerd is a child
	c.deployWorker("room", onV8, `isolation = "single"`)

	first := c.get("fra-1", "room")
	for _, m := range slices.Concat(c.Members(), c.Members()) {
		if got := c.get(m.ID(), "room"); got.body != first.body {
			t.Errorf("at %s: the process %q on %s, want %q on %s", m.ID(), got.body, got.Node, first.body, first.Node)
		}
	}

	standbys := slices.DeleteFunc(slices.Clone(c.Members()), func(m *devcluster.Member) bool { return m.ID() == first.Node })
	c.await("standbys without a process", func() bool {
		return !slices.ContainsFunc(standbys, func(m *devcluster.Member) bool {
			return m.View().Observed.Nodes[m.ID()].Stopped[first.Revision] == 0
		})
	})
	c.await("three voters", func() bool {
		replication, err := c.Operator().StateReplication(t.Context(), "room")
		return err == nil && replication != nil && replication.Guarantee == "majority"
	})

	c.SetPartitioned(first.Region, true)
	var second response
	c.await("another primary", func() bool {
		second = c.request(standbys[0].ID(), http.MethodGet, "room", "")
		return second.status == http.StatusOK
	})
	if got := c.get(standbys[1].ID(), "room"); got.body != second.body || got.body == first.body {
		t.Errorf("the processes after the failover are %q and %q, and the first was %q", second.body, got.body, first.body)
	}

	c.await("the end of the process that is cut off", func() bool {
		return c.Member(first.Node).View().Observed.Nodes[first.Node].Stopped[first.Revision] > 0
	})
}
