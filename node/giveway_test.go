package node_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/storage/replica"
)

// askForRoom has one node ask another for more room than that has, as a primary does before a large write.
func askForRoom(t *testing.T, from, to *devcluster.Member, excess int64) error {
	t.Helper()
	groups := node.GroupsOf(from.Node())
	room, err := groups.RoomOn(t.Context(), to.ID())
	if err != nil {
		t.Fatal(err)
	}
	return groups.CheckRoom(replica.Status{Members: []replica.Member{{Node: to.ID()}}}, room+excess)
}

// withAdvanceReplica deploys shop, and returns a planned replica and the advance replica. An unneeded revision stays for an hour.
func withAdvanceReplica(t *testing.T) (f *devcluster.Cluster, first, third *devcluster.Member) {
	t.Helper()
	f = clusterWith(t, devcluster.Config{
		Regions:     []perigee.Region{"fra", "wdc", "syd"},
		UnloadDelay: time.Hour,
		Configure:   func(c *node.Config) { c.MemoryBudget = perigee.GiB },
	})
	for _, m := range f.Members() {
		node.SetCapacity(m.Node(), 100*perigee.GiB)
	}
	deploy(t, f, pack(t, "shop", nil, perigee.Policy{}))
	planned := status(t, f.Operator(), "shop").Plan.Replicas
	isPlanned := func(m *devcluster.Member) bool { return slices.Contains(planned, m.ID()) }
	first = f.Members()[slices.IndexFunc(f.Members(), isPlanned)]
	third = slices.DeleteFunc(slices.Clone(f.Members()), isPlanned)[0]
	eventually(t, time.Minute, "the third region has an advance replica", func() error {
		v := third.View()
		fn := v.Desired.Functions["shop"]
		if node.AdvanceBytes(third.Node()) == 0 || v.Observed.Nodes[third.ID()].Revisions[fn.Live.ID] != perigee.Warm {
			return errors.New("it has none")
		}
		return nil
	})
	return f, first, third
}

func TestAdvanceReplicaGivesWayOnlyIfThatAvoidsARefusal(t *testing.T) {
	t.Parallel()
	f, first, third := withAdvanceReplica(t)
	if err := askForRoom(t, first, third, 50<<30); err == nil || len(bundles(t, third)) != 1 {
		t.Fatalf("a write that can never fit got %v, and left the bundles %v", err, bundles(t, third))
	}
	if err := askForRoom(t, third, first, 1); err == nil || len(bundles(t, first)) != 1 {
		t.Fatalf("a write to a planned replica got %v, and left the bundles %v", err, bundles(t, first))
	}
	if err := askForRoom(t, first, third, 1); err != nil || len(bundles(t, third)) != 0 {
		t.Fatalf("a write that fits without the advance replica got %v, and left the bundles %v", err, bundles(t, third))
	}
	if got, err := get(t.Context(), f, third, "shop"); err != nil || got.body != "shop" {
		t.Errorf("the next visitor got %+v, %v", got, err)
	}
}

func TestAdvanceReplicaGivesWayDuringItsGracePeriod(t *testing.T) {
	t.Parallel()
	f, first, third := withAdvanceReplica(t)

	// Between these marks the disk has no room for optional copies, but is not yet short.
	size, _ := vfs.DiskSize(t.TempDir())
	usable := perigee.Bytes(size) - worker.DefaultReserve
	node.SetCapacity(third.Node(), worker.DefaultReserve+(min(usable/10, perigee.GiB)+min(usable/5, 2*perigee.GiB))/2)
	node.LookAtDisk(third.Node())
	deploy(t, f, pack(t, "other", nil, perigee.Policy{Pin: []string{string(third.Region())}})) // runs a round there

	if err := askForRoom(t, first, third, 1); err != nil || len(bundles(t, third)) != 1 {
		t.Fatalf("a write that fits without the advance replica got %v, and left the bundles %v", err, bundles(t, third))
	}
}

func TestShortDiskDropsAdvanceReplicasAtOnce(t *testing.T) {
	t.Parallel()
	_, _, third := withAdvanceReplica(t)
	node.SetCapacity(third.Node(), worker.DefaultReserve+16*perigee.MiB)
	eventually(t, time.Minute, "the bundle is deleted", func() error {
		if left := bundles(t, third); len(left) > 0 {
			return fmt.Errorf("%v", left)
		}
		return nil
	})
}

func TestRestingCopyGivesWayOnlyIfThatAvoidsARefusal(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "ams", "par", "mad")
	for _, m := range f.Members() {
		node.SetFree(m.Node(), 100*perigee.GiB)
	}
	fn := pack(t, "shop", nil, perigee.Policy{Warm: map[string]int{"fra": 1, "ams": 1, "par": 1, "mad": 1}})
	fn.Reads = "local"
	fn.State = map[string]perigee.Bucket{"cart": {}}
	deploy(t, f, fn)

	// Three of the nodes are voters, so the copy is on the fourth.
	var reader *devcluster.Member
	hasCopy := func(m *devcluster.Member) bool { return node.GroupsOf(m.Node()).RestingBytes() > 0 }
	eventually(t, time.Minute, "one node has a resting copy", func() error {
		s, err := f.Operator().State(t.Context(), "shop")
		r := s.Primaries["shop"].Replication
		readers := slices.DeleteFunc(slices.Clone(f.Members()), func(m *devcluster.Member) bool { return !hasCopy(m) })
		if err != nil || r == nil || r.Changing || len(r.Replicas) != 3 || len(readers) != 1 {
			return fmt.Errorf("%d nodes have one, and the state is %+v, %v", len(readers), r, err)
		}
		reader = readers[0]
		return nil
	})

	if err := askForRoom(t, reader, reader, 50<<30); err == nil || !hasCopy(reader) {
		t.Fatalf("a write that can never fit got %v, or took the copy", err)
	}
	_ = askForRoom(t, reader, reader, 1) // the free space of this disk never changes
	eventually(t, time.Minute, "the copy is erased", func() error {
		if hasCopy(reader) {
			return errors.New("it is still there")
		}
		return nil
	})
}
