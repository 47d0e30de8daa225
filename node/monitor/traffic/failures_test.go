package traffic

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestFunctionFailsWithManyErrorsThatHaveNotEnded(t *testing.T) {
	for name, c := range map[string]struct {
		newestFirst []Counts
		want        bool
	}{
		"idle":                            {nil, false},
		"a few errors of a quiet service": {[]Counts{{6, 6}}, false},
		"every request fails":             {[]Counts{{7, 7}}, true},
		"a small share":                   {[]Counts{{1000, 40}, {1000, 50}}, false},
		"a failover":                      {append([]Counts{{1000, 200}}, slices.Repeat([]Counts{{1000, 0}}, 14)...), false},
		"a slot that has just begun":      {[]Counts{{20, 0}, {1000, 60}, {1000, 60}}, true},
		"no request since the errors":     {[]Counts{{}, {50, 50}}, true},
		"no error in two minutes":         {[]Counts{6: {50, 50}}, false},
		"recovered to rare errors":        {[]Counts{{500, 1}, {1000, 1000}}, false},
		"three successes":                 {[]Counts{{3, 0}, {30, 30}}, true},
		"fifteen successes":               {[]Counts{{15, 0}, {30, 30}}, false},
	} {
		var function RouteCounts
		for i, n := range c.newestFirst {
			function.Slots[i][NoSymptom], function.Slots[i][Failed] = uint32(n.Requests-n.Errors), uint32(n.Errors)
		}
		if got := Findings([]RouteCounts{function}, time.Time{}); (len(got) == 1 && got[0].IsOutage()) != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestOtherSymptomsDoNotReviveFailuresThatAChangeHasEnded(t *testing.T) {
	routes, start := Routes{}, time.Unix(1e9, 0)
	for range 30 {
		routes.Add(failedRequest("shop", "/", start))
	}
	routes.Add(&FinishedRequest{Function: "shop", Status: 429, Ended: start.Add(2 * time.Second)})

	counts := MergeFindings(routes.Counts("shop", start))
	if before, after := Findings(counts, start), Findings(counts, start.Add(time.Second)); len(before) != 1 || len(after) != 0 {
		t.Errorf("got %v, and after a change %v", before, after)
	}
}

func TestCausesGroupMessagesThatDifferOnlyInNumbers(t *testing.T) {
	requests := []*admin.Request{{Status: 200}, {Status: 404}, {Status: 502, Revision: "a"}}
	for i, id := range []string{"7", "4711", "3f2a9c1e-77b0"} {
		requests = append(requests, &admin.Request{
			Status: 500, Time: time.Unix(int64(i), 0), Reason: "no order " + id, Revision: perigee.RevisionID([]string{"b", "a"}[i%2]),
		})
	}
	var got []string
	for _, c := range Causes(requests) {
		got = append(got, fmt.Sprint(c.Count, " ", c.Text(), " ", c.Revisions))
	}
	if want := []string{"3 no order 3f2a9c1e-77b0 [a b]", "1 The function responded with 502 Bad Gateway. [a]"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
