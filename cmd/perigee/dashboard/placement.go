package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// placementView explains where a function runs, and where it would run after a change.
type placementView struct {
	Rules     []rule
	Nodes     []verdictRow
	Routes    *result[admin.Routes] // nil unless they are measured
	Regions   []*region             // regions that can be lost
	Catalogue []perigee.RegionInfo  // regions in which a node can be added

	Asked   bool // the URL describes a change
	Outcome result[placement.Outcome]
	Own     *placement.FunctionOutcome // nil if the change does not affect this function
	Others  int                        // other affected functions
}

type rule struct{ Key, Value string }

type verdictRow struct {
	placement.Verdict
	Actual admin.Replica
}

func placementTab(v *visit, f *admin.FunctionStatus) page {
	t := placementView{
		Rules:     rulesOf(f.Policy()),
		Routes:    loadRoutes(v, f),
		Regions:   v.regions(),
		Catalogue: v.catalogue.All(),
	}
	slices.SortFunc(t.Catalogue, func(a, b perigee.RegionInfo) int { return cmp.Compare(a.City, b.City) })
	actual := map[perigee.NodeID]admin.Replica{}
	for _, h := range f.Replicas {
		actual[h.Node] = h
	}
	for _, chosen := range []bool{true, false} {
		for _, verdict := range f.Plan.Verdicts {
			if verdict.Chosen == chosen {
				t.Nodes = append(t.Nodes, verdictRow{verdict, actual[verdict.Node]})
			}
		}
	}
	p := page{Template: "function-placement", Title: "Placement", Commands: []string{"explain placement " + f.Name}}

	ask, flags, err := v.parseWhatIf()
	if t.Asked = flags != ""; t.Asked {
		p.Commands = append(p.Commands, "what-if"+flags)
		t.Outcome.Err = err
		if err == nil {
			t.Outcome = query[placement.Outcome]{"simulation", flags, 2 * v.refreshInterval(), func(ctx context.Context, c Cluster) (placement.Outcome, error) {
				return c.WhatIf(ctx, ask)
			}}.load(v)
		}
		for _, o := range t.Outcome.Value.Functions {
			if o.Function == f.Name {
				t.Own = &o
			} else {
				t.Others++
			}
		}
	}
	p.Data = t
	return p
}

// parseWhatIf reads a change from the URL, and returns it with the matching flags of `perigee what-if`.
func (v *visit) parseWhatIf() (ask admin.WhatIf, flags string, err error) {
	ask.Lose = v.Query["lose"]
	for _, place := range ask.Lose {
		flags += flag("lose", place)
	}
	if add := v.Query.Get("add"); add != "" {
		ask.Add = []placement.Added{{Region: perigee.Region(add), Nodes: 1}}
		flags += flag("add", add)
	}
	if rate := v.Query.Get("rate"); rate != "" {
		flags += flag("rate", rate)
		if ask.Rate, err = strconv.ParseFloat(strings.TrimSuffix(rate, "x"), 64); err != nil || !(ask.Rate > 0) {
			err = fmt.Errorf("invalid rate %.40q: use a factor like 2x", rate)
		}
	}
	return ask, flags, err
}

// Loses reports whether the URL assumes that a region fails.
func (v *visit) Loses(code perigee.Region) bool {
	return slices.Contains(v.Query["lose"], string(code))
}

// rulesOf lists the rules that differ from their defaults, by their keys in the manifest.
func rulesOf(p *perigee.Policy) []rule {
	rules := []rule{{"residency", join(p.Residency)}, {"pin", join(p.Pin)}, {"pin_exempt", join(p.PinExempt)}, {"forbid", join(p.Forbid)}}
	for _, c := range p.Callers {
		rules = append(rules, rule{"callers", "from " + join(c.From) + " run in " + join(c.Run)})
	}
	for _, place := range slices.Sorted(maps.Keys(p.Warm)) {
		rules = append(rules, rule{"warm", fmt.Sprint(p.Warm[place], " in ", place)})
	}
	if p.Max > 0 {
		rules = append(rules, rule{"max", strconv.Itoa(p.Max)})
	}
	rules = append(rules, rule{"prefer", join(p.Prefer)}, rule{"near", p.Near}, rule{"survive", p.Survive}, rule{"on_unsatisfiable", p.OnUnsatisfiable})
	defaults := []rule{{"survive", perigee.SurviveNode}, {"on_unsatisfiable", perigee.OnReject}}
	return slices.DeleteFunc(rules, func(r rule) bool { return r.Value == "" || slices.Contains(defaults, r) })
}
