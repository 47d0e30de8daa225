package placement

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

// regionsWithCode returns the regions that have a warm or an advance replica of hello, and the number of the latter.
func regionsWithCode(t *testing.T, v *perigee.View) (regions string, inAdvance int) {
	f, fn := NewFleet(v), v.Desired.Functions["hello"]
	var list []string
	for id, p := range v.Observed.Nodes {
		isAdvance := f.AdvanceReplica(fn, p.Region) == id
		if isAdvance {
			inAdvance++
		}
		if f.Plan(fn).Warm[id] && f.AdvanceReplica(fn, p.Region) != "" {
			t.Errorf("%s has an advance replica beside a warm one", p.Region)
		}
		if isAdvance || f.Plan(fn).Warm[id] {
			list = append(list, string(p.Region))
		}
	}
	slices.Sort(list)
	return strings.Join(slices.Compact(list), " "), inAdvance
}

func smallFunctionIn(t *testing.T, nodes ...string) (*perigee.View, *perigee.Revision) {
	v, fn := cluster(t, nodes...), function(perigee.Policy{})
	fn.Live.Size = maxSelfContainedBundle
	v.Desired.Functions = map[string]*perigee.Function{fn.Name: fn}
	for _, p := range v.Observed.Nodes {
		p.Containers = perigee.ContainerSupport{Arch: "amd64", Workerd: "1"}
	}
	return v, fn.Live
}

var fiveRegions = []string{"ams-1", "fra-1", "fra-2", "lon-1", "syd-1", "syd-2", "wdc-1"}

func TestAdvanceReplicasCoverTheAllowedRegions(t *testing.T) {
	const all = "ams fra lon syd wdc"
	for _, c := range []struct {
		policy perigee.Policy
		want   string
	}{
		{perigee.Policy{}, all},
		{perigee.Policy{Near: perigee.NearClient}, all},
		{perigee.Policy{Warm: map[string]int{"fra": 1}}, all},
		{perigee.Policy{Residency: []string{"eu"}}, "ams fra lon"},
		{perigee.Policy{Pin: []string{"eu", "wdc"}}, "ams fra lon wdc"},
		{perigee.Policy{Forbid: []string{"syd", "node:fra-1"}}, "ams fra lon wdc"},
	} {
		v, live := smallFunctionIn(t, fiveRegions...)
		live.Manifest.Placement = c.policy
		if got, _ := regionsWithCode(t, v); got != c.want {
			t.Errorf("%+v: the code is in %s, want %s", c.policy, got, c.want)
		}
		if why := WhyNoAdvanceReplica(v.Desired.Functions["hello"]); why != "" {
			t.Errorf("%+v: the explanation is %q", c.policy, why)
		}
	}
}

func TestAdvanceReplicasAvoidNodesThatCannotServe(t *testing.T) {
	v, live := smallFunctionIn(t, "ams-1", "fra-1", "lon-1 dead", "lon-2", "sao-1 draining", "sin-1 revoked", "sjc-1", "syd-1", "tok-1", "wdc-1")
	live.Manifest.Runtime = "v8"
	v.Observed.Nodes["sjc-1"].Containers.Workerd = ""
	v.Observed.Nodes["syd-1"].Full = true
	if got, _ := regionsWithCode(t, v); got != "ams fra lon tok wdc" {
		t.Errorf("the code is in %s", got)
	}

	owner := function(perigee.Policy{Residency: []string{"eu"}})
	owner.Name = "owner"
	v.Desired.Functions[owner.Name] = owner
	live.Manifest.State = map[string]perigee.Bucket{"orders": {Function: owner.Name}}
	live.Manifest.Reads = "local"
	if got, _ := regionsWithCode(t, v); got != "ams fra lon" {
		t.Errorf("with a store that is resident in Europe, the code is in %s", got)
	}
}

func TestSomeFunctionsHaveNoAdvanceReplicas(t *testing.T) {
	for reason, change := range map[string]func(*perigee.Revision){
		"outbound":    func(r *perigee.Revision) { r.Manifest.Outbound = []string{"https://db.example.com"} },
		"Objects":     func(r *perigee.Revision) { r.Manifest.Objects = map[string]perigee.ObjectClass{"Room": {}} },
		"large":       func(r *perigee.Revision) { r.Size++ },
		"max":         func(r *perigee.Revision) { r.Manifest.Placement.Max = 4 },
		"prefer":      func(r *perigee.Revision) { r.Manifest.Placement.Prefer = []string{"eu"} },
		"near":        func(r *perigee.Revision) { r.Manifest.Placement.Near = "host:db.example.com:5432" },
		"warm count":  func(r *perigee.Revision) { r.Manifest.Placement.Warm = map[string]int{"fra": 0} },
		"single":      func(r *perigee.Revision) { r.Manifest.Isolation = "single" },
		"container":   func(r *perigee.Revision) { r.Manifest.Container = &perigee.Container{Spread: true} },
		"preview":     func(r *perigee.Revision) { r.Manifest.Environment.Name = perigee.PreviewEnvironment },
		"environment": func(r *perigee.Revision) { r.Manifest.Environment = perigee.Environment{Of: "shop", Name: "staging"} },
		"private":     func(r *perigee.Revision) { r.Manifest.Private = true },
	} {
		v, live := smallFunctionIn(t, fiveRegions...)
		change(live)
		if regions, n := regionsWithCode(t, v); n > 0 {
			t.Errorf("%s: the code is in %s", reason, regions)
		}
		if why := WhyNoAdvanceReplica(v.Desired.Functions["hello"]); !strings.Contains(why, reason) {
			t.Errorf("%s: the explanation is %q", reason, why)
		}
	}
}
