package events

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
)

func degraded(severity admin.Severity, functions ...string) admin.Problem {
	return admin.Problem{Kind: admin.ProblemStateDegraded, Severity: severity, Functions: functions}
}

func TestEventsFollowProblems(t *testing.T) {
	// Each character stands for an observation, and they are ten seconds apart.
	observations := map[rune][]admin.Problem{
		'a': {degraded(admin.SeverityWarning, "a"), degraded(admin.SeverityWarning, "a")}, // from two nodes
		'A': {degraded(admin.SeverityCritical, "a")},
		'2': {degraded(admin.SeverityWarning, "a", "b")},
		'?': {{Kind: admin.ProblemNodeUnresponsive, Subject: admin.Subject{Node: "n"}, Severity: admin.SeverityWarning}},
	}
	const newPrimary, smallerScope = '|', '<'

	for _, c := range []struct{ name, course, want string }{
		{"brief", "aa....aa....", ""},
		{"lasting", "aaaaa....", "2 started[a] 7 ended[a]"},
		{"intermittent", "a.a..a.a...", "2 started[a] 10 ended[a]"},
		{"repeated", "aaa...aaa", "2 started[a] 5 ended[a] 8 started[a]"},
		{"worse", "aaaAAaa", "2 started[a] 3 started[a]"},
		{"regrouped", "222aaaa...", "2 started[a b] 9 ended[a b]"},
		{"spreading", "aaa222", "2 started[a] 5 started[a b]"},
		{"hidden by a silent node", "aaa.??a", "2 started[a]"},
		{"continuing after a failover", "aaa|.aaaa", "2 started[a]"},
		{"over after a failover", "aaa|...", "2 started[a] 6 ended[a]"},
		{"no longer in scope", "aaa<....", "2 started[a]"},
	} {
		var tracker ProblemTracker
		var cursor ProblemCursor
		var got []string
		inScope := true
		for i, step := range c.course {
			switch step {
			case newPrimary:
				tracker = ProblemTracker{}
			case smallerScope:
				inScope = false
			}
			o := ProblemObservation{time.Unix(int64(10*i), 0), observations[step], func(string) bool { return inScope }}
			tracker.Step(cursor.Open, o) // an attempt whose result is lost
			cursor = tracker.Step(cursor.Open, o)
			for _, e := range cursor.Pending {
				got = append(got, fmt.Sprintf("%d %s%v", i, e.State, e.Functions))
			}
		}
		if got := strings.Join(got, " "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestLargeOutageIsReportedInSteps(t *testing.T) {
	o := ProblemObservation{At: time.Unix(0, 0), InScope: func(string) bool { return true }}
	for i := range maxPending + 1 {
		o.Problems = append(o.Problems, degraded(admin.SeverityWarning, fmt.Sprint("f", i)))
	}
	var tracker ProblemTracker
	cursor := tracker.Step(nil, o)

	for _, problems := range [][]admin.Problem{o.Problems, nil} {
		o.At, o.Problems = o.At.Add(time.Minute), problems
		for _, want := range []int{maxPending, 1, 0} {
			cursor = tracker.Step(cursor.Open, o)
			if len(cursor.Pending) != want {
				t.Fatalf("got %d events, want %d", len(cursor.Pending), want)
			}
		}
	}
}
