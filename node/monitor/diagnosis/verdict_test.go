package diagnosis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/placement"
)

func TestScopedKeySeesNoOtherFunctionInProblems(t *testing.T) {
	s := threeReplicas("billing", "blog", "ledger", "shop")
	s.kill("a", "b")
	status := admin.Status{Health: admin.NewHealth(append(s.warnings(time.Now()),
		functionProblem(admin.ProblemSecretMissing, admin.SeverityCritical, "ledger", "perigee secret ls", "ledger lacks KEY"),
		admin.Problem{Kind: admin.ProblemNodeDown, Subject: admin.Subject{Node: "a"}, Message: "a is dead", Functions: []string{"billing"}},
	))}
	RestrictToScope(&status, func(function string) bool { return function == "shop" })
	text := fmt.Sprint(status.Problems)
	if len(status.Problems) != 2 || !strings.Contains(text, "the state of shop is") || strings.Contains(text, "billing") || strings.Contains(text, "ledger") {
		t.Errorf("got %s", text)
	}
}

func TestFailingCandidateIsReportedUntilItsSplitEnds(t *testing.T) {
	for _, c := range []struct {
		state     placement.SplitState
		live      uint64 // requests, all of which succeed
		kind      admin.ProblemKind
		inMessage string
	}{
		{placement.SplitRunning, 10_000, admin.ProblemSplitErrors, "candidate new fails 41% of its requests (41 of 100), against 0%"},
		{placement.SplitRunning, 100, admin.ProblemFunctionErrors, "`perigee rollback shop`"},
		{placement.SplitRolledBack, 10_000, "", ""},
	} {
		s := Symptoms{Function: "shop", Routes: make([]traffic.RouteCounts, 1), Split: &placement.Split{State: c.state, Candidate: "new"}}
		s.Routes[0].Slots[0][traffic.NoSymptom], s.Routes[0].Slots[0][traffic.Failed] = uint32(c.live)+59, 41
		s.Split.Recent = perigee.SplitCounts{Live: perigee.RequestCounts{Requests: c.live}, Candidate: perigee.RequestCounts{Requests: 100, Errors: 41}}
		if got := append(s.Problems(), admin.Problem{})[0]; got.Kind != c.kind || !strings.Contains(got.Message, c.inMessage) {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestCertificateIsMissingAfterFailedOrderOrExpiry(t *testing.T) {
	now := time.Now()
	d := perigee.NewDesired(perigee.Desired{Domain: "example.com", Functions: map[string]*perigee.Function{
		"shop": {Name: "shop", Live: &perigee.Revision{Manifest: perigee.Manifest{Name: "shop"}}},
	}})
	for _, c := range []struct {
		cert admin.CertStatus
		want string
	}{
		{admin.CertStatus{Host: "shop.example.com"}, ""},
		{admin.CertStatus{Host: "shop.example.com", Error: "rate limited", Expires: now.Add(time.Hour)}, ""},
		{admin.CertStatus{Host: "*.example.com", Error: "NXDOMAIN"}, "NXDOMAIN"},
		{admin.CertStatus{Host: "shop.example.com", Expires: now.Add(-time.Hour)}, "has expired"},
	} {
		h := admin.NewHealth(MissingCertificates(d, []admin.CertStatus{c.cert}, now))
		if (h.Summary == "function shop lacks a certificate") != (c.want != "") || !strings.Contains(fmt.Sprint(h.Problems), c.want) {
			t.Errorf("%+v: got %+v", c.cert, h)
		}
	}
}
