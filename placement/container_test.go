package placement

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func containerFunction(p perigee.Policy) *perigee.Function {
	return &perigee.Function{Name: "shop", Live: &perigee.Revision{ID: "image", Manifest: perigee.Manifest{
		Name:      "shop",
		Placement: p,
		Limits:    perigee.Limits{Memory: perigee.GiB},
		Container: &perigee.Container{Images: []perigee.Image{{Arch: "amd64", Layers: []perigee.Layer{{Unpacked: 300 * perigee.MiB}}}}},
	}}}
}

// containerView has the nodes fra-1, fra-2 and so on, which all advertise the function's revision.
func containerView(fn *perigee.Function, support ...perigee.ContainerSupport) *perigee.View {
	nodes := map[perigee.NodeID]*perigee.Peer{}
	for i, s := range support {
		id := perigee.NodeID(fmt.Sprint("fra-", i+1))
		nodes[id] = &perigee.Peer{
			NodeClaims: perigee.NodeClaims{ID: id, Region: "fra"},
			Row:        perigee.Row{Containers: s, Revisions: map[perigee.RevisionID]perigee.Warmth{fn.Live.ID: perigee.Held}},
			State:      perigee.NodeAlive,
		}
	}
	desired := perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{fn.Name: fn}}
	return &perigee.View{Desired: perigee.NewDesired(desired), Observed: &perigee.Observed{Nodes: nodes}}
}

func TestContainerIsPlacedAndRoutedOnlyWhereItCanRun(t *testing.T) {
	for _, c := range []struct {
		node        perigee.ContainerSupport
		why, remedy string
	}{
		{perigee.ContainerSupport{}, "does not run containers", "perigee sandbox"},
		{perigee.ContainerSupport{Arch: "arm64"}, "the image is for amd64, and the node is arm64", "--platform linux/arm64"},
		{perigee.ContainerSupport{Arch: "amd64", MaxImage: perigee.MiB}, "has 300MiB, and the node's containers.max_image is 1MiB", "raise that limit on fra-1"},
		{perigee.ContainerSupport{Arch: "amd64", Memory: perigee.MiB}, "limits.memory is 1GiB", "raise that limit on fra-1"},
	} {
		fn := containerFunction(perigee.Policy{})
		request := Demand{Function: fn, Entry: "fra-1"}
		v := containerView(fn, c.node, perigee.ContainerSupport{Arch: "amd64"})
		if plan := NewPlanner(v).Plan(fn); fmt.Sprint(plan.Replicas) != "[fra-2]" || !strings.Contains(plan.Verdicts[0].Text(), c.why) {
			t.Errorf("%+v: the plan is %+v", c.node, plan)
		}
		if d := Route(request, v, nil, time.Now(), 0); len(d.Candidates) != 1 || d.Candidates[0].Node != "fra-2" {
			t.Errorf("%+v: the route is %+v", c.node, d)
		}
		v = containerView(fn, c.node)
		if d := Route(request, v, nil, time.Now(), 0); d.Refusal == nil || d.Refusal.Rule != containerRule {
			t.Errorf("%+v alone: the route is %+v", c.node, d)
		}
		for _, p := range []perigee.Policy{{}, {Pin: []string{"fra"}}} {
			text := fmt.Sprint(NewPlanner(v).Plan(containerFunction(p)).Unsatisfied)
			if !strings.Contains(text, c.why) || !strings.Contains(text, c.remedy) {
				t.Errorf("%+v alone, pinned to %v: %s", c.node, p.Pin, text)
			}
		}
	}
}

func TestCachedPlanFollowsContainerSupportAndRevisions(t *testing.T) {
	image, module := containerFunction(perigee.Policy{}), containerFunction(perigee.Policy{})
	module.Live.ID, module.Live.Manifest.Container = "module", nil
	none, able := perigee.ContainerSupport{}, perigee.ContainerSupport{Arch: "amd64"}
	fleet := NewFleet(containerView(module, none, able))
	for i, step := range []struct {
		fn            *perigee.Function
		first, second perigee.ContainerSupport
		want          string
	}{
		{image, none, able, "[fra-2]"},
		{image, able, able, "[fra-1 fra-2]"},
		{image, able, none, "[fra-1]"},
		{module, able, none, "[fra-1 fra-2]"},
	} {
		fleet = fleet.Next(containerView(step.fn, step.first, step.second))
		if got := fmt.Sprint(fleet.Plan(step.fn).Replicas); got != step.want {
			t.Errorf("step %d: got %s, want %s", i, got, step.want)
		}
	}
}

func TestV8IsPlacedAndRoutedOnlyOnNodesWithWorkerd(t *testing.T) {
	fn := containerFunction(perigee.Policy{})
	fn.Live.Manifest.Container, fn.Live.Manifest.Runtime = nil, "v8"
	request := Demand{Function: fn, Entry: "fra-1"}

	for remedy, node := range map[string]perigee.ContainerSupport{
		"perigee sandbox":         {},
		"perigee workerd install": {Arch: "amd64"},
		"lower limits.memory":     {Arch: "amd64", Workerd: "2026-12-11", Memory: 2 * perigee.GiB},
	} {
		v := containerView(fn, node, perigee.ContainerSupport{Arch: "arm64", Workerd: "2026-12-11"})
		plan, route := NewPlanner(v).Plan(fn), Route(request, v, nil, time.Now(), 0)
		if fmt.Sprint(plan.Replicas) != "[fra-2]" || len(route.Candidates) != 1 || route.Candidates[0].Node != "fra-2" {
			t.Errorf("%+v: the plan is %+v, and the route %+v", node, plan, route)
		}

		v = containerView(fn, node)
		plan, route = NewPlanner(v).Plan(fn), Route(request, v, nil, time.Now(), 0)
		if !strings.Contains(fmt.Sprint(plan.Unsatisfied), remedy) || route.Refusal == nil || route.Refusal.Rule != v8Rule {
			t.Errorf("%+v alone: the plan is %+v, and the route %+v", node, plan, route)
		}
	}
}
