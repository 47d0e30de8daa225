package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const sample = `package sample

import (
	"os"
	"testing"
)

func first(t *testing.T) bool { return os.Mkdir(os.Getenv("MARKS")+"/"+t.Name(), 0o700) == nil }

func TestPassesOnEveryRun(t *testing.T)   {}
func TestAlwaysFailsEvenWhenRetried(t *testing.T) { t.Error("wrong result") }
func TestTimingErrorFailsOnlyFirstRun(t *testing.T) { if first(t) { t.Error("too slow") } }
func TestLossErrorFailsOnlyFirstRun(t *testing.T)   { if first(t) { t.Error("lost a write") } }
func TestPanicsOnlyOnFirstRun(t *testing.T)  { if first(t) { panic("crash") } }
func TestToolsSubtestSkipsWithoutCompiler(t *testing.T) {
	t.Run("go", func(t *testing.T) {})
	t.Run("c++", func(t *testing.T) { if os.Getenv("HAVE_TOOL") == "" { t.Skip("needs a compiler") } })
}
`

func TestRunnerRetriesOnlyListedTestsAndFailsOnUnexpectedSkips(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{"go.mod": "module sample\n", "sample_test.go": sample} {
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	saved := filepath.Join(t.TempDir(), "skipped.json")
	for _, tt := range []struct {
		name, run, tool string
		runner          runner
		fails           bool
		want            string
	}{
		{name: "a listed test is retried", run: "Timing", want: "Passed only when retried: sample.TestTimingErrorFailsOnlyFirstRun"},
		{name: "a retry can fail", run: "Always", fails: true, want: "Failed: sample.TestAlwaysFailsEvenWhenRetried\n    sample_test.go:11: wrong result"},
		{name: "other tests are not retried", run: "Timing|Loss", fails: true, want: "lost a write"},
		{name: "a pattern that matches nothing fails", run: "Renamed", fails: true, want: "0 passed"},
		{name: "a panic is not retried", run: "Panic", fails: true, want: "panic: crash"},
		{name: "an unexpected skip fails", run: "Tools", runner: runner{failOnUnexpectedSkip: true}, fails: true, want: "needs a compiler"},
		{name: "an expected skip passes", run: "Pass|Tools", runner: runner{failOnUnexpectedSkip: true, allowedSkips: []string{"needs"}, skippedTestsFile: saved}, want: "sample.TestToolsSubtestSkipsWithoutCompiler/c++"},
		{name: "only skipped tests run again", tool: "1", runner: runner{failOnUnexpectedSkip: true, testListFile: saved}, want: "2 passed, 0 failed, 0 skipped"},
	} {
		t.Setenv("MARKS", t.TempDir())
		t.Setenv("HAVE_TOOL", tt.tool)
		var out strings.Builder
		r := tt.runner
		r.out, r.goTestFlags = &out, []string{"-trimpath", "-vet=off", "-count=1"} // -trimpath reuses the standard library that make compiled
		r.retryable = []string{"sample.TestTimingErrorFailsOnlyFirstRun", "sample.TestAlwaysFailsEvenWhenRetried", "sample.TestPanicsOnlyOnFirstRun"}
		if tt.run != "" {
			r.goTestFlags = append(r.goTestFlags, "-run="+tt.run)
		}
		if err := r.run([]string{"."}); (err != nil) != tt.fails || !strings.Contains(out.String(), tt.want) {
			t.Errorf("%s: error %v, want %q in:\n%s", tt.name, err, tt.want, &out)
		}
	}
}

func TestRaceReportAfterPassedTestIsPrintedAndNotRetried(t *testing.T) {
	const events = `{"Action":"output","Package":"sample","Test":"TestA","Output":"WARNING: DATA RACE\n"}
{"Action":"output","Package":"sample","Test":"TestA","Output":"Write at 0x01 by goroutine 7:\n"}
{"Action":"pass","Package":"sample","Test":"TestA"}
`
	var out strings.Builder
	r := results{output: map[test][]string{}}
	r.read(strings.NewReader(events), &out)

	if !r.failedOutsideTests || !strings.Contains(out.String(), "by goroutine 7") {
		t.Errorf("failedOutsideTests is %v, with the output %q", r.failedOutsideTests, &out)
	}
}
