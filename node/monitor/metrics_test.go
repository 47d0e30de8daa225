package monitor

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestEveryKindOfProblemIsExported(t *testing.T) {
	m := NewFeed(nil).Collector(nil).(*problemMetrics)
	subjects := map[problemSeries]admin.Problem{
		{desc: m.problem, subject: "shop"}:           {Functions: []string{"blog", "shop"}},
		{desc: m.nodeProblem, subject: "node fra-1"}: {Subject: admin.Subject{Node: "fra-1"}, Functions: []string{"shop"}},
		{desc: m.nodeProblem, subject: "region fra"}: {Subject: admin.Subject{Region: "fra"}},
		{desc: m.nodeProblem, subject: "cluster"}:    {},
	}

	for _, kind := range admin.ProblemKinds {
		for want, p := range subjects {
			p.Kind, p.Severity = admin.ProblemKind(kind.Name), admin.SeverityWarning
			want.kind, want.severity = p.Kind, p.Severity
			if !m.seriesOf(&perigee.Desired{}, []admin.Problem{p})[want] {
				t.Errorf("%s of %s has no series", kind.Name, want.subject)
			}
		}
	}
}
