package dashboard

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestCauseNamesChangeBeforeItsFirstOccurrence(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	changes := []admin.Change{{Time: at(400), Key: "k", Target: "later"}, {Time: at(130), Key: "k", Target: "culprit"}, {Time: at(10), Key: "k"}}
	tr := &trafficReport{Traffic: &admin.Traffic{Step: perigee.Duration(time.Minute)}, tables: map[admin.Grouping][]admin.TrafficRow{}}
	for minute, errors := range []uint64{50, 0, 40, 100, 100, 100, 100, 100} {
		tr.tables[admin.ByTime] = append(tr.tables[admin.ByTime], admin.TrafficRow{Time: at(60 * int64(minute)), TrafficStats: admin.TrafficStats{Requests: 100, Status5xx: errors}})
	}
	for oldestKept, since := range map[int64]int64{140: 140, 450: 120} {
		sample := result[[]*admin.Request]{Value: []*admin.Request{{Time: at(oldestKept), Status: 500}, {Time: at(470), Status: 500}}}
		if row := newCauseList(sample, at(0), tr, changes).Rows[0]; !row.Since.Equal(at(since)) || row.After == nil || row.After.Target != "culprit" {
			t.Errorf("with requests since %d: got %v after %+v", oldestKept, row.Since, row.After)
		}
	}
}

// withProblems is a cluster whose status judges error rates.
type withProblems struct {
	*fakeCluster
	problems []admin.Problem
}

func (c withProblems) ClusterStatus(context.Context) (admin.Status, error) {
	return admin.Status{Manifests: feature.Level, Health: admin.NewHealth(c.problems)}, nil
}

func TestFunctionBadgesAgreeWithStatus(t *testing.T) {
	c := newFakeCluster(1, 5)
	c.functions[2].Live.Manifest.Environment = perigee.Environment{Of: "search", Name: perigee.PreviewEnvironment, Branch: "cart"}
	c.functions[3].OutOfScope, c.functions[4].Live.Manifest.Private = true, true
	problem := func(kind admin.ProblemKind, severity admin.Severity, name string) admin.Problem {
		return admin.Problem{Kind: kind, Severity: severity, Subject: admin.Subject{Function: name}, Functions: []string{name}}
	}
	preview := problem(admin.ProblemFunctionErrors, admin.SeverityInfo, "storefront")

	// The errors of checkout are in the past, and the preview does not count.
	s := serve(t, withProblems{c, []admin.Problem{preview}}, Config{})
	s.expect("/", "All is well", "checkout Split at 10%", "storefront preview Failing", "auth Outside your scope hidden", "images private Serving")
	s.expect("/functions?environment=preview", "Live revision storefront")

	s = serve(t, withProblems{c, []admin.Problem{preview, problem(admin.ProblemBudgetSpent, admin.SeverityCritical, "search")}}, Config{})
	s.expect("/", "The budget of search is spent", "Live revision search Budget spent", "1 with problems")
	s.expect("/functions/search", "Why requests fail", "exceeded the rate limit")

	saturated := problem(admin.ProblemCPUSaturated, admin.SeverityWarning, "search")
	saturated.Subject, saturated.Message = admin.Subject{Node: "fra-1"}, "the CPUs are saturated, mostly by search"
	s = serve(t, withProblems{c, []admin.Problem{saturated}}, Config{})
	s.expect("/", "Node fra-1 is short of CPU time", "mostly by search", "search High CPU use")
}

func TestRemediesOfHintAreFolded(t *testing.T) {
	hint := admin.Problem{Kind: admin.ProblemDistantReplica, Severity: admin.SeverityInfo, Message: "writes wait:\n- add a node\n- or do not wait"}
	s := serve(t, withProblems{newFakeCluster(1, 5), []admin.Problem{hint}}, Config{})
	s.expect("/", "writes wait What you can do add a node or do not wait")
}

func TestLogLinesOfOneRequestStayInOrder(t *testing.T) {
	var lines []*admin.LogLine
	for _, text := range []string{"a1", "b1", "a2", "b2", "a3", "c1"} {
		lines = slices.Insert(lines, 0, &admin.LogLine{Request: text[:1], Text: text})
	}
	got := ""
	for _, l := range groupByRequest(lines) {
		got += l.Text + " "
	}
	if want := "c1 a1 a2 a3 b1 b2 "; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRevisionListShowsCommitAndMessage(t *testing.T) {
	serve(t, newFakeCluster(1, 1), Config{}).expect("/functions/checkout/revisions", "4f2a9c1 Keep the cart after a login")
}

func TestTabsOfFunctionOutsideScopeExplainTheRefusal(t *testing.T) {
	c := newFakeCluster(1, 1)
	c.functions[0].OutOfScope = true
	s := serve(t, c, Config{})
	for _, tab := range []string{"", "/requests", "/logs", "/state", "/usage"} {
		s.expect("/functions/checkout"+tab, "Your key may not deploy checkout")
	}
	s.expect("/functions/checkout/revisions", "Keep the cart")
}

func TestCauseCountsEachOfItsRoutes(t *testing.T) {
	requests := []*admin.Request{{Method: "GET", Path: "/payouts", Status: 500, Time: time.Now()}}
	for range 12 {
		requests = append(requests, &admin.Request{Method: "POST", Path: "/pay/card", Status: 500})
	}
	rows := newCauseList(result[[]*admin.Request]{Value: requests}, time.Time{}, nil, nil).Rows
	if got, want := rows[0].RouteCounts(), []routeCount{{"POST /pay/card", 12}, {"GET /payouts", 1}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
