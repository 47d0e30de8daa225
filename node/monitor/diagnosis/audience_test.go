package diagnosis

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func viewOfManifests(manifests ...perigee.Manifest) *perigee.View {
	d := &perigee.Desired{Functions: map[string]*perigee.Function{}, Regions: perigee.BuiltinRegions()}
	for _, m := range manifests {
		d.Functions[m.Name] = &perigee.Function{Name: m.Name, Live: &perigee.Revision{ID: "live", Manifest: m}}
	}
	return &perigee.View{Desired: d, Observed: &perigee.Observed{}}
}

func resident(name string, residency ...string) perigee.Manifest {
	return perigee.Manifest{Name: name, Placement: perigee.Policy{Residency: residency}}
}

func TestReceiverGetsOnlyOthersProblemsInItsScope(t *testing.T) {
	v := viewOfManifests(resident("pager"), resident("shop"), resident("payroll"))
	problems := []admin.Problem{
		functionProblem(admin.ProblemQueue, admin.SeverityWarning, "pager", "", "its own"),
		functionProblem(admin.ProblemQueue, admin.SeverityWarning, "payroll", "", "another team's"),
		functionProblem(admin.ProblemStateFixed, admin.SeverityInfo, "shop", "", "a hint"),
		stateProblem(admin.ProblemStateDegraded, admin.SeverityWarning, []string{"payroll", "shop"}, "payroll, shop lag"),
		{Kind: admin.ProblemNodeDown, Severity: admin.SeverityWarning, Subject: admin.Subject{Node: "a"}, Functions: []string{"pager"}, Message: "a is dead"},
	}

	got := ForReceiver(v, problems, v.Desired.Functions["pager"], func(name string) bool { return name != "payroll" })
	if !slices.Equal(messages(got), []string{"shop lag", "a is dead"}) || !slices.Equal(got[0].Functions, []string{"shop"}) {
		t.Errorf("got %+v", got)
	}
	if problems[4].Functions[0] != "pager" {
		t.Error("the shared list was modified")
	}
}

func TestQuotedTextStaysWithinResidency(t *testing.T) {
	for region, allowed := range map[string]bool{"fra": true, "wdc": false, "": false} {
		v := viewOfManifests(resident("shop", "eu"), resident("pager", strings.Fields(region)...))
		problems := []admin.Problem{functionProblem(admin.ProblemObjectsFailing, admin.SeverityWarning, "shop", "", "no cart for anna")}

		event := ForReceiver(v, problems, v.Desired.Functions["pager"], func(string) bool { return true })[0]
		reply := ForNode(v, problems, perigee.NodeClaims{Region: perigee.Region(region)})[0]
		if strings.Contains(event.Message, "anna") != allowed || strings.Contains(reply.Message, "anna") != allowed {
			t.Errorf("in %q, a function gets %q and a node %q", region, event.Message, reply.Message)
		}
	}
}
