package worker

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/peercall"
)

func canariesIn(t *testing.T, dir string) *Canaries {
	t.Helper()
	tr, err := OpenCanaries(dir, time.Second, slog.New(slog.NewTextHandler(t.Output(), nil)))
	if err != nil {
		t.Fatal(err)
	}
	return tr
}

func (t *Canaries) mustBegin(tb testing.TB, id perigee.RevisionID) {
	tb.Helper()
	if err := t.begin(id, false, false, false); err != nil {
		tb.Fatal(err)
	}
	t.markLoaded(id, nil)
}

func wantState(tb testing.TB, t *Canaries, id perigee.RevisionID, want perigee.Canary) {
	tb.Helper()
	if got, why := t.state(id); got != want {
		tb.Errorf("%s is in state %d (%s), want %d", id, got, why, want)
	}
}

func TestCanaryPassesOrFailsByErrorRateAndElapsedTime(t *testing.T) {
	for _, tt := range []struct {
		name      string
		good, bad int
		after     time.Duration
		want      perigee.Canary
	}{
		{"no request, no time", 0, 0, 0, perigee.Trying},
		{"no request", 0, 0, 2 * time.Second, perigee.CanaryNone},
		{"enough requests", canaryRequestsToPass, 0, 0, perigee.CanaryNone},
		{"enough requests, two bad", canaryRequestsToPass - 2, 2, 0, perigee.CanaryNone},
		{"three bad", 0, maxCanaryFailures, 0, perigee.CanaryFailed},
		{"one, and bad", 0, 1, 2 * time.Second, perigee.CanaryFailed},
		{"one, and bad, so far", 0, 1, 0, perigee.Trying},
		{"one of three bad", 2, 1, 2 * time.Second, perigee.CanaryNone},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tr := canariesIn(t, t.TempDir())
			tr.mustBegin(t, "r")
			for range tt.good {
				tr.recordRequest("r", false)
			}
			for range tt.bad {
				tr.recordRequest("r", true)
			}
			tr.finishDueCanaryRuns(time.Now().Add(tt.after))
			wantState(t, tr, "r", tt.want)
		})
	}
	t.Run("no earlier revision", func(t *testing.T) {
		tr := canariesIn(t, t.TempDir())
		if err := tr.begin("r", true, false, false); err != nil {
			t.Fatal(err)
		}
		tr.markLoaded("r", nil)
		for range maxCanaryFailures {
			tr.recordRequest("r", true)
		}
		tr.finishDueCanaryRuns(time.Now().Add(time.Hour))
		wantState(t, tr, "r", perigee.CanaryNone)
	})
	t.Run("first route", func(t *testing.T) {
		tr := canariesIn(t, t.TempDir())
		for id, lenient := range map[perigee.RevisionID]bool{"first": true, "second": false} {
			if err := tr.begin(id, lenient, true, false); err != nil {
				t.Fatal(err)
			}
			tr.markLoaded(id, nil)
			tr.recordProbe(id, probeResult{summary: "no", failed: true})
			if got, ok := tr.awaitProbe(t.Context(), id); !ok || !strings.HasPrefix(got.summary, "no") {
				t.Errorf("%s: %+v, %v", id, got, ok)
			}
		}
		tr.finishDueCanaryRuns(time.Now().Add(time.Hour))
		wantState(t, tr, "first", perigee.CanaryNone)
		wantState(t, tr, "second", perigee.CanaryFailed)
	})
	t.Run("health path", func(t *testing.T) {
		tr := canariesIn(t, t.TempDir())
		for id, bad := range map[perigee.RevisionID]bool{"good": false, "bad": true} {
			if err := tr.begin(id, false, true, false); err != nil {
				t.Fatal(err)
			}
			tr.markLoaded(id, nil)
			tr.finishDueCanaryRuns(time.Now().Add(time.Hour))
			wantState(t, tr, id, perigee.Trying)
			tr.recordProbe(id, probeResult{failed: bad, usedHealthPath: true})
		}
		tr.finishDueCanaryRuns(time.Now().Add(time.Hour))
		wantState(t, tr, "good", perigee.CanaryNone)
		wantState(t, tr, "bad", perigee.CanaryFailed)
		if row := tr.publishedStates(); len(row) != 1 || row["bad"] != perigee.CanaryFailed {
			t.Errorf("row %v, want what failed only", row)
		}
	})
}

// The process dies twice during the revision's canary run.
func TestRevisionIsQuarantinedIfNodeCrashesTwiceDuringItsCanary(t *testing.T) {
	dir := t.TempDir()
	tr := canariesIn(t, dir)
	tr.mustBegin(t, "bad")
	tr.mustBegin(t, "good")
	tr.finishDueCanaryRuns(time.Now().Add(time.Hour))
	wantState(t, tr, "good", perigee.CanaryNone)
	tr = canariesIn(t, dir)
	wantState(t, tr, "bad", perigee.CanaryNone) // it had also passed

	dir = t.TempDir()
	tr = canariesIn(t, dir)
	tr.mustBegin(t, "bad")
	tr = canariesIn(t, dir)
	wantState(t, tr, "bad", perigee.Untried)
	tr.mustBegin(t, "bad")
	tr.Rest() // a clean shutdown is not a crash
	tr = canariesIn(t, dir)
	wantState(t, tr, "bad", perigee.Untried)
	tr.mustBegin(t, "bad")
	tr = canariesIn(t, dir)
	wantState(t, tr, "bad", perigee.CanaryFailed)
	if err := tr.begin("bad", false, false, false); !errors.Is(err, errCanaryFailed) || !strings.Contains(err.Error(), "crashed 2 times") {
		t.Errorf("begin: %v", err)
	}
	if err := tr.begin("bad", false, false, true); err != nil {
		t.Errorf("begin, forced: %v", err)
	}
	wantState(t, tr, "bad", perigee.CanaryNone)
}

func TestInvalidAndObsoleteCanaryFilesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	for name, b := range map[string]string{"0123456789ab": "{", ".half": "", "ba9876543210": `{"state":3}`} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(b), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	tr := canariesIn(t, dir)
	wantState(t, tr, "0123456789ab", perigee.Untried)
	wantState(t, tr, "ba9876543210", perigee.CanaryFailed)
	tr.dropUnknownRevisions(func(perigee.RevisionID) bool { return false })
	files, err := os.ReadDir(dir)
	if err != nil || len(files) > 0 {
		t.Errorf("left: %v, %v", files, err)
	}
	if err := tr.register("new", func() bool { return true }); err != nil {
		t.Fatal(err)
	}
	wantState(t, tr, "new", perigee.CanaryNone)
}

func TestCanaryStateIsNotWrittenAfterHandover(t *testing.T) {
	dir := t.TempDir()
	tr := canariesIn(t, dir)
	tr.mustBegin(t, "a")
	tr.Rest()
	was, err := os.ReadFile(filepath.Join(dir, "a"))
	if err != nil {
		t.Fatal(err)
	}
	for what, err := range map[string]error{
		"begin a trial":     tr.begin("b", false, false, false),
		"expect a revision": tr.register("c", func() bool { return true }),
	} {
		if !errors.Is(err, peercall.ErrRestarts) {
			t.Errorf("%s: %v", what, err)
		}
	}
	tr.fail("a", "late")
	tr.dropUnknownRevisions(func(perigee.RevisionID) bool { return false })
	now, err := os.ReadFile(filepath.Join(dir, "a"))
	if files, _ := os.ReadDir(dir); err != nil || string(now) != string(was) || len(files) != 1 {
		t.Errorf("%q was noted after %q, %d files: %v", now, was, len(files), err)
	}
}

func TestCanaryWaitsForUnansweredRequestsThatCouldFailIt(t *testing.T) {
	for _, tt := range []struct {
		name       string
		good, open int
		after      time.Duration
		want       perigee.Canary
	}{
		{"all hang", 0, 1, 2 * time.Second, perigee.Trying},
		{"half hang", 3, 3, 2 * time.Second, perigee.Trying},
		{"most were answered", 3, 1, 2 * time.Second, perigee.CanaryNone},
		{"enough were answered", canaryRequestsToPass, 100, 0, perigee.CanaryNone},
		{"they never time out", 0, 1, 2 * maxResponseWait, perigee.CanaryNone},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tr := canariesIn(t, t.TempDir())
			tr.unanswered = func(perigee.RevisionID) int { return tt.open }
			tr.mustBegin(t, "r")
			for range tt.good {
				tr.recordRequest("r", false)
			}
			tr.finishDueCanaryRuns(time.Now().Add(tt.after))
			wantState(t, tr, "r", tt.want)
		})
	}
}
