package placement

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/placement"
)

// TimeFullPlan measures the time to plan all functions from scratch.
func TimeFullPlan(v *perigee.View) (*placement.Fleet, time.Duration) {
	began := time.Now()
	f := placement.NewFleet(v)
	return f, time.Since(began)
}

// TimeIncrementalPlans returns the median time to replan after a random node leaves, a node rejoins, or a policy changes.
func TimeIncrementalPlans(r *rand.Rand, v *perigee.View, f *placement.Fleet, tries int) (leave, join, function time.Duration) {
	var leaves, joins, functions []time.Duration
	ids, names := slices.Sorted(maps.Keys(v.Observed.Nodes)), slices.Sorted(maps.Keys(v.Desired.Functions))
	for i := range tries {
		id := ids[r.IntN(len(ids))]
		gone := withNode(v, id, func(p *perigee.Peer) { p.State = perigee.NodeDead })
		without, d := timeReplan(f, gone)
		leaves = append(leaves, d)
		_, d = timeReplan(without, v)
		joins = append(joins, d)

		name := names[r.IntN(len(names))]
		desired := *v.Desired
		desired.Functions = maps.Clone(desired.Functions)
		desired.Functions[name] = NewFunction(name, perigee.Policy{Pin: []string{"fra"}, Max: 2 + i})
		_, d = timeReplan(f, &perigee.View{Desired: &desired, Observed: v.Observed})
		functions = append(functions, d)
	}
	return stats.Median(leaves), stats.Median(joins), stats.Median(functions)
}

func timeReplan(f *placement.Fleet, v *perigee.View) (*placement.Fleet, time.Duration) {
	began := time.Now()
	f = f.Next(v)
	return f, time.Since(began)
}

// withNode returns a copy of v with change applied to one node.
func withNode(v *perigee.View, id perigee.NodeID, change func(*perigee.Peer)) *perigee.View {
	p := *v.Observed.Nodes[id]
	change(&p)
	nodes := maps.Clone(v.Observed.Nodes)
	nodes[id] = &p
	return &perigee.View{Desired: v.Desired, Observed: &perigee.Observed{Nodes: nodes, At: v.Observed.At}}
}

// MovedReplicaFraction returns the mean fraction of replicas that move when one node leaves. The minimum is 1/nodes, because
// that node's replicas must move.
func MovedReplicaFraction(v *perigee.View) float64 {
	before := placement.NewFleet(v)
	moved, held := 0, 0
	for _, id := range slices.Sorted(maps.Keys(v.Observed.Nodes)) {
		after := before.Next(withNode(v, id, func(p *perigee.Peer) { p.State = perigee.NodeDead }))
		for _, fn := range v.Desired.Functions {
			was := before.Plan(fn).Replicas
			held += len(was)
			for _, h := range after.Plan(fn).Replicas {
				if !slices.Contains(was, h) {
					moved++
				}
			}
		}
	}
	return float64(moved) / float64(held)
}

// FirstPlanMismatch returns the first function whose incremental plan differs from a fresh one, or "" if all match.
func FirstPlanMismatch(f *placement.Fleet, v *perigee.View) string {
	fresh := placement.NewFleet(v)
	for _, name := range slices.Sorted(maps.Keys(v.Desired.Functions)) {
		fn := v.Desired.Functions[name]
		if a, b := f.Plan(fn), fresh.Plan(fn); !slices.Equal(a.Replicas, b.Replicas) || !maps.Equal(a.Warm, b.Warm) {
			return fmt.Sprintf("function %s: the incremental plan %v differs from the full plan %v", name, a.Replicas, b.Replicas)
		}
	}
	return ""
}
