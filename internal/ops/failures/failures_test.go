package failures

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestFailingNeedsManyErrorsThatHaveNotEnded(t *testing.T) {
	for name, c := range map[string]struct {
		minutes Minutes
		want    bool
	}{
		"idle":                            {Minutes{}, false},
		"a few errors of a quiet service": {Minutes{{6, 6}}, false},
		"every request fails":             {Minutes{{7, 7}}, true},
		"a small share":                   {Minutes{{1000, 40}, {1000, 50}}, false},
		"a minute that has just begun":    {Minutes{{20, 0}, {1000, 60}, {1000, 60}}, true},
		"no request since the errors":     {Minutes{{}, {50, 50}}, true},
		"no error in two minutes":         {Minutes{{}, {}, {50, 50}}, false},
		"recovered to rare errors":        {Minutes{{500, 1}, {1000, 1000}}, false},
	} {
		if got := c.minutes.Failing(); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestFailuresEndWithSuccessesOrChange(t *testing.T) {
	start := time.Unix(1e9, 0)
	var m Minutes
	var latest []*admin.Request
	add := func(n, status int) {
		for range n {
			latest = append(latest, &admin.Request{Status: status, Time: start.Add(time.Duration(len(latest)) * time.Second)})
			m[0].Add(Counts{1, uint64(status / 500)})
		}
	}
	add(30, 503)
	if m.Ended(latest, start.Add(10*time.Second)) || m.Ended(nil, start.Add(time.Hour)) {
		t.Error("ended although requests failed after the change, or nothing is known about them")
	}
	if !m.Ended(latest, start.Add(30*time.Second)) {
		t.Error("not ended by a change after the last error")
	}
	if add(3, 200); m.Ended(latest, time.Time{}) {
		t.Error("ended after three successes")
	}
	if add(7, 200); !m.Ended(latest, time.Time{}) {
		t.Error("not ended after ten successes")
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
