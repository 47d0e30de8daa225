package placement

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// After any sequence of changes to a cluster, updated plans must equal plans computed from scratch.
func TestIncrementalPlansMatchFreshPlans(t *testing.T) {
	need.LongOrRace(t)
	s := seed(t)
	for i := range 300 {
		r := rand.New(rand.NewPCG(s, uint64(i)))
		w := randomWorld(r)
		v := &perigee.View{Desired: &perigee.Desired{Regions: w.view.Desired.Regions, Revoked: w.view.Desired.Revoked, Functions: map[string]*perigee.Function{}}, Observed: w.view.Observed}
		for k := range 12 {
			fn := randomWorld(r).demand.Function // a different policy that uses the same location names
			fn.Name = fmt.Sprintf("f%d", k)
			fn.Live = released(fn, fn.Name)
			fn.Live.Size = perigee.Bytes(len(fn.Live.ID)) // as in turn, because a revision keeps its size
			v.Desired.Functions[fn.Name] = fn
		}
		fleet := NewFleet(v)
		for step := range 8 {
			v = turn(r, v)
			fleet = fleet.Next(v)
			fresh := NewFleet(v)
			for name := range v.Desired.Functions {
				if got, want := fleet.Plan(v.Desired.Functions[name]), fresh.Plan(v.Desired.Functions[name]); !reflect.DeepEqual(got, want) {
					t.Fatalf("world %d, step %d, %+v:\n%+v\nanew\n%+v", i, step, *v.Desired.Functions[name].Policy(), got, want)
				}
				if full := fresh.Explain(v.Desired.Functions[name]); !slices.Equal(full.Replicas, fresh.Plan(v.Desired.Functions[name]).Replicas) {
					t.Fatalf("explained %v, planned %v", full.Replicas, fresh.Plan(v.Desired.Functions[name]).Replicas)
				}
			}
		}
	}
}

// turn makes one random change.
func turn(r *rand.Rand, v *perigee.View) *perigee.View {
	nodes := maps.Clone(v.Observed.Nodes)
	id := pick(r, slices.Sorted(maps.Keys(nodes))...)
	p := *nodes[id]
	desired := *v.Desired
	switch r.IntN(11) {
	case 0:
		delete(nodes, id)
		if len(nodes) == 0 {
			nodes[id] = &p
		}
	case 1:
		p.ID = perigee.NodeID(fmt.Sprintf("%s-x%d", p.Region, r.IntN(100)))
		p.State = perigee.NodeAlive
		nodes[p.ID] = &p
	case 2:
		p.Draining = !p.Draining
		nodes[id] = &p
	case 3:
		p.Memory = perigee.Bytes(r.IntN(20)) * perigee.GiB
		nodes[id] = &p
	case 4:
		p.Load.InFlight++ // a change that does not affect plans
		nodes[id] = &p
	case 5:
		desired.Functions = maps.Clone(desired.Functions)
		fn := *desired.Functions["f3"]
		fn.Placement = &perigee.Policy{Pin: []string{string(p.Region)}}
		desired.Functions["f3"] = &fn
	case 6:
		p.Full, p.BundleRoom = r.IntN(2) == 0, perigee.Bytes(r.IntN(3))
		p.Revisions = map[perigee.RevisionID]perigee.Warmth{"f1": perigee.Held, "new": perigee.Warm, "f7": perigee.Warm}
		for range r.IntN(3) {
			p.Revisions[perigee.RevisionID(fmt.Sprintf("f%d", r.IntN(12)))] = perigee.Warm
		}
		nodes[id] = &p
	case 7:
		desired.Functions = maps.Clone(desired.Functions)
		name := fmt.Sprintf("f%d", r.IntN(12))
		fn := *desired.Functions[name]
		fn.Live = released(&fn, pick(r, "new", perigee.RevisionID(name)))
		fn.Live.Size = perigee.Bytes(len(fn.Live.ID))
		desired.Functions[name] = &fn
	case 8, 9:
		p.Optional = claimed(r, nodes, fmt.Sprintf("f%d", r.IntN(12)), fmt.Sprintf("f%d", r.IntN(12)))
		nodes[id] = &p
	default:
		p.State = pick(r, perigee.NodeAlive, perigee.NodeDead, perigee.NodeSuspect)
		nodes[id] = &p
	}
	return &perigee.View{Desired: &desired, Observed: &perigee.Observed{Self: v.Observed.Self, Nodes: nodes, At: noon}}
}

// released returns the live revision of a function under another name.
func released[ID ~string](fn *perigee.Function, id ID) *perigee.Revision {
	rev := *fn.Live
	rev.ID = perigee.RevisionID(id)
	return &rev
}

// claimed generates a node's random claims about demand replicas.
func claimed(r *rand.Rand, nodes map[perigee.NodeID]*perigee.Peer, functions ...string) map[string][]perigee.Optional {
	out := map[string][]perigee.Optional{}
	ids := slices.Sorted(maps.Keys(nodes))
	for _, name := range functions {
		out[name] = nil
		for range r.IntN(4) {
			out[name] = append(out[name], perigee.Optional{Node: pick(r, ids...), Gain: r.Uint32N(3)})
		}
	}
	return out
}

func TestReturningNodeGetsItsDemandReplicaBack(t *testing.T) {
	ids := []string{"fra-1", "fra-2", "fra-3", "fra-4", "fra-5", "fra-6"}
	fn := function(perigee.Policy{})
	desired := cluster(t, ids...).Desired
	desired.Functions = map[string]*perigee.Function{fn.Name: fn}

	for _, id := range ids {
		wanted := perigee.NodeID(id)
		view := func(draining bool) *perigee.View {
			v := cluster(t, ids...)
			v.Desired = desired
			v.Observed.Nodes[wanted].Draining = draining
			for _, p := range v.Observed.Nodes {
				p.Optional = map[string][]perigee.Optional{fn.Name: {{Node: wanted}}}
			}
			return v
		}

		replicas := NewFleet(view(true)).Next(view(false)).Plan(fn).Replicas
		if !slices.Contains(replicas, wanted) {
			t.Errorf("after %s has returned, the holders are %v", wanted, replicas)
		}
	}
}
