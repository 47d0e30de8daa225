package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// results collects the outcome of one run of `go test -json`.
type results struct {
	passed             int
	failed             []test // a test is omitted if one of its subtests is listed
	skipped            []test
	retried            []test
	failedOutsideTests bool              // there was a build error, panic, data race or failure outside any test
	causes             map[test]string   // the lines in which each failed test says what went wrong
	output             map[test][]string // output of the tests that are still running
}

// test identifies a test, or a package if Name is empty.
type test struct {
	Package, Name string
	Reason        string // why the test was skipped
}

func (t test) String() string {
	return strings.TrimPrefix(t.Package, "github.com/perigee-edge/perigee/") + "." + t.Name
}

// contains reports whether other is a subtest of t, or a test of the package t.
func (t test) contains(other test) bool {
	return other.Package == t.Package && (t.Name == "" || strings.HasPrefix(other.Name, t.Name+"/"))
}

// goTestArgsFor returns the arguments with which go test runs the given tests.
func goTestArgsFor(tests []test) []string {
	patterns, packages := []string{"^$"}, map[string]bool{}
	for _, t := range tests {
		patterns = append(patterns, "^"+strings.ReplaceAll(regexp.QuoteMeta(t.Name), "/", "$/^")+"$")
		packages[t.Package] = true
	}
	return append([]string{"-run=" + strings.Join(patterns, "|")}, slices.Sorted(maps.Keys(packages))...)
}

// read consumes test events and prints them as go test does without -v.
func (r *results) read(events io.Reader, out io.Writer) {
	for lines := bufio.NewReader(events); ; {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return
		}
		var e struct{ Action, Package, Test, Output string }
		if json.Unmarshal(line, &e) != nil {
			fmt.Fprintf(out, "%s", line)
			continue
		}
		t := test{Package: e.Package, Name: e.Test}
		switch e.Action {
		case "build-output":
			fmt.Fprint(out, e.Output)
		case "output":
			if !strings.HasPrefix(e.Output, "=== ") {
				r.output[t] = append(r.output[t], e.Output)
			}
		case "pass", "fail", "skip":
			r.finish(t, e.Action, out)
		}
	}
}

var (
	crashLinePattern     = regexp.MustCompile(`(?m)^(panic: |fatal error: |WARNING: DATA RACE)`)
	raceLinePattern      = regexp.MustCompile(`(?m)^WARNING: DATA RACE`)
	logLinePattern       = regexp.MustCompile(`(?m)^\s+\S+\.go:\d+: (.*)$`)
	scriptFailurePattern = regexp.MustCompile(`(?m)^\s+FAIL: .*$`)
)

// causeOf returns a few lines from a failed test's output, in which the logs of nodes can bury the cause.
func causeOf(output string) (cause string) {
	lines := scriptFailurePattern.FindAllString(output, 1)
	if lines == nil {
		lines = logLinePattern.FindAllString(output, -1)
	}
	for _, line := range lines[max(0, len(lines)-3):] {
		cause += fmt.Sprintf("    %.400s\n", strings.TrimSpace(line))
	}
	return cause
}

func (r *results) finish(t test, action string, out io.Writer) {
	lines := r.output[t]
	delete(r.output, t)
	text := strings.Join(lines, "")

	// go test attributes the report of a race to the test that printed last, which need not be one that fails.
	if action != "fail" && raceLinePattern.MatchString(text) {
		fmt.Fprint(out, text)
		r.failedOutsideTests = true
	}

	switch {
	case action == "fail" && t.Name == "":
		for unfinished, lines := range r.output {
			if t.contains(unfinished) {
				fmt.Fprintf(out, "--- UNFINISHED: %s\n%s", unfinished.Name, strings.Join(lines, ""))
				r.failedOutsideTests = true
			}
		}
		fmt.Fprint(out, text)
		r.failedOutsideTests = r.failedOutsideTests || crashLinePattern.MatchString(text) || !slices.ContainsFunc(r.failed, t.contains)
	case action == "fail":
		fmt.Fprint(out, text)
		r.failedOutsideTests = r.failedOutsideTests || crashLinePattern.MatchString(text)
		if !slices.ContainsFunc(r.failed, t.contains) {
			r.failed, r.causes[t] = append(r.failed, t), causeOf(text)
		}
	case t.Name == "":
		if action == "pass" && len(lines) > 0 {
			fmt.Fprint(out, lines[len(lines)-1]) // the "ok" line
		}
	case action == "pass":
		r.passed++
	default:
		t.Reason = "the test gave no reason for skipping"
		if logged := logLinePattern.FindAllStringSubmatch(text, -1); logged != nil {
			t.Reason = logged[len(logged)-1][1]
		}
		r.skipped = append(r.skipped, t)
	}
}

// summarize prints the skipped tests grouped by reason, the failed and retried tests, and the totals.
func (r *results) summarize(out io.Writer) {
	const examples = 3
	byReason := map[string][]string{}
	for _, t := range r.skipped {
		byReason[t.Reason] = append(byReason[t.Reason], t.String())
	}
	if len(byReason) > 0 {
		fmt.Fprintln(out, "\nSkipped tests:")
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		names, more := slices.Sorted(slices.Values(byReason[reason])), ""
		if len(names) > examples {
			names, more = names[:examples], fmt.Sprintf(" and %d more", len(names)-examples)
		}
		fmt.Fprintf(out, "  %s\n      %s%s\n", reason, strings.Join(names, ", "), more)
	}
	for _, t := range r.retried {
		fmt.Fprintln(out, "Passed only when retried:", t)
	}
	for _, t := range r.failed {
		fmt.Fprintf(out, "Failed: %s\n%s", t, r.causes[t])
	}
	fmt.Fprintf(out, "\n%d passed, %d failed, %d skipped\n", r.passed+len(r.retried), len(r.failed), len(r.skipped))
}
