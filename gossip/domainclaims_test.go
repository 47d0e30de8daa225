package gossip

import (
	"cmp"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

func TestFunctionClaimsAreBoundByRevisionKeysAndPlacement(t *testing.T) {
	w := newWorld(t)
	set, _ := w.fold(slices.Concat(
		w.person("agency", record.TokenDeploy, record.Scope{Hosts: []string{"*.agency.example"}}),
		w.person("team", record.TokenDeploy, record.Scope{Functions: []string{"shop"}}),
		w.person("oncall", record.TokenDeploy, record.Scope{Hosts: []string{"none.example"}, PlacementOnly: true}),
	)...)
	auth := newAuthState(w.parser().currentEpoch().Genesis, set.authRecords, nil)

	for _, c := range []struct {
		name, host       string
		author, deployer string // default: the operator
		change           func(*perigee.Function)
		want             Rule
	}{
		{name: "operator"},
		{name: "key without hosts", author: "team", deployer: "team"},
		{name: "host in scope", host: "tea.agency.example", author: "agency", deployer: "agency"},
		{name: "host out of scope", author: "agency", deployer: "agency", want: RuleScope},
		{name: "operator rolls back to a scoped key's code", author: "agency", want: RuleScope},
		{name: "scoped key deploys the operator's code", deployer: "agency", want: RuleScope},
		{name: "placement-only key moves it", deployer: "oncall"},
		{name: "placement-only key moves a scoped key's code", author: "agency", deployer: "oncall", want: RuleScope},
		{name: "candidate of a scoped key", want: RuleScope, change: func(fn *perigee.Function) {
			fn.Split = &perigee.Split{Candidate: &perigee.Revision{Author: keyID("agency")}}
		}},
		{name: "no max_domains", want: RuleRight, change: func(fn *perigee.Function) { fn.Live.Manifest.MaxDomains = 0 }},
		{name: "private", want: RuleRight, change: func(fn *perigee.Function) { fn.Live.Manifest.Private = true }},
		{name: "preview", want: RuleRight, change: func(fn *perigee.Function) { fn.Live.Manifest.Environment.Branch = "fix" }},
		{name: "staging", change: func(fn *perigee.Function) { fn.Live.Manifest.Environment.Name = "staging" }},
		{name: "inside the residency", change: func(fn *perigee.Function) { fn.Live.Manifest.Placement.Residency = []string{"eu27"} }},
		{name: "outside the residency", want: RuleRight, change: func(fn *perigee.Function) { fn.Live.Manifest.Placement.Residency = []string{"syd"} }},
		{name: "excluded by an override", want: RuleRight, change: func(fn *perigee.Function) { fn.Placement = &perigee.Policy{Forbid: []string{"fra"}} }},
	} {
		m := manifest("shop")
		m.MaxDomains = 1
		fn := &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m, Author: keyID(cmp.Or(c.author, "operator"))}}
		if c.change != nil {
			c.change(fn)
		}

		_, raw := w.deploy(cmp.Or(c.deployer, "operator"), m)
		pointer := w.parsed(raw)[0]
		if err := auth.checkMayStore(pointer); err != nil {
			t.Fatal(err)
		}

		var got Rule
		err := auth.checkFunctionClaim(cmp.Or(c.host, "tea.example"), perigee.NodeClaims{ID: "fra-1", Region: "fra"}, fn, pointer, perigee.BuiltinRegions())
		if err != nil {
			got = err.Rule
		}
		if got != c.want {
			t.Errorf("%s: got %q (%v), want %q", c.name, got, err, c.want)
		}
	}
}
