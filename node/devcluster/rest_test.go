package devcluster_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// Of four nodes, three are voters. The function never reads, so only the fourth node's role decides whether it has a copy.
func TestWarmReplicaKeepsARestingCopyWhileItsFunctionReadsLocally(t *testing.T) {
	need.Long(t)
	t.Parallel()
	f := start(t, true, "fra", "ams", "par", "mad")
	everywhere := perigee.Policy{Warm: map[string]int{"fra": 1, "ams": 1, "par": 1, "mad": 1}}
	redeploy := func(reads string, policy perigee.Policy) {
		m, archive := hello(t, policy)
		m.Reads = reads
		m.Steer = "force"
		m.State = map[string]perigee.Bucket{"cart": {}}
		deploy(t, f, m, archive)
	}
	awaitPrimary := func(what string, holds func(admin.StatePrimary) bool) (h admin.StatePrimary) {
		t.Helper()
		eventually(t, 2*time.Minute, what, func() error {
			s, err := f.Operator().State(t.Context(), "hello")
			h = s.Primaries["hello"]
			isSettled := h.Replication != nil && !h.Replication.Changing && len(h.Replication.Replicas) == 3
			if err == nil && (!isSettled || !holds(h)) {
				err = fmt.Errorf("the state is %+v", h)
			}
			return err
		})
		return h
	}
	rests := func(h admin.StatePrimary) bool { return len(h.ReadReplicas) == 1 && h.ReadReplicas[0].Resting }
	hasNone := func(h admin.StatePrimary) bool { return len(h.ReadReplicas) == 0 }
	member := func(id perigee.NodeID) *devcluster.Member {
		return f.Members()[slices.IndexFunc(f.Members(), func(m *devcluster.Member) bool { return m.ID() == id })]
	}

	redeploy("local", everywhere)
	awaitPrimary("a copy before the first request", rests)
	redeploy("", everywhere)
	awaitPrimary("no copy without local reads", hasNone)

	redeploy("local", everywhere)
	h := awaitPrimary("a copy with local reads", rests)
	redeploy("local", perigee.Policy{Warm: map[string]int{string(member(h.Node).Region()): 1}, Max: 1})
	awaitPrimary("no copy on a node that is not warm", hasNone)

	redeploy("local", everywhere)
	h = awaitPrimary("a copy on a warm node", rests)
	reader := member(h.ReadReplicas[0].Node)
	eventually(t, time.Minute, "a request on that node", func() error {
		r, err := try(t.Context(), f, reader, "Perigee-Force-Region", string(reader.Region()))
		if err == nil && (r.status != 200 || r.receipt.Node != reader.ID()) {
			err = fmt.Errorf("the response is %+v", r)
		}
		return err
	})
	awaitPrimary("the request wakes the copy", func(h admin.StatePrimary) bool { return len(h.ReadReplicas) == 1 && h.ReadReplicas[0].Current })
}
