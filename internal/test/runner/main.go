// Command runner runs `go test` for the Makefile. It prints failures in full and ends with a list of the skipped tests
// and how to enable them. A failed test is retried once if retry.txt lists it; no other test is retried.
//
// Usage:
//
//	runner [-flags 'GO TEST FLAGS'] [-save FILE] [-only FILE] [-strict] PACKAGE...
package main

import (
	_ "embed"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
)

var (
	//go:embed retry.txt
	retryableTestsText string
	//go:embed skips.txt
	allowedSkipsText string
)

type runner struct {
	out                  io.Writer
	goTestFlags          []string // flags for go test
	skippedTestsFile     string   // file to which the skipped tests are written
	testListFile         string   // file that lists the tests to run
	failOnUnexpectedSkip bool     // whether an unexpected skip is a failure
	retryable            []string // names of the tests that may be retried
	allowedSkips         []string // prefixes of the expected skip messages
}

func main() {
	r := runner{
		out:          os.Stdout,
		retryable:    nonCommentLines(retryableTestsText),
		allowedSkips: nonCommentLines(allowedSkipsText),
	}
	flags := flag.String("flags", "", "flags for go test, separated by spaces")
	flag.StringVar(&r.skippedTestsFile, "save", "", "write the list of skipped tests to `file`")
	flag.StringVar(&r.testListFile, "only", "", "run only the tests that -save wrote to `file`, in the order of the packages")
	flag.BoolVar(&r.failOnUnexpectedSkip, "strict", false, "fail if a test is skipped for a reason that skips.txt does not list")
	flag.Parse()
	r.goTestFlags = strings.Fields(*flags)
	if err := r.run(flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		os.Exit(1)
	}
}

// nonCommentLines returns the lines of a list without comments and blank lines.
func nonCommentLines(list string) (lines []string) {
	for line := range strings.Lines(list) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	return lines
}

func (r runner) run(args []string) error {
	if r.testListFile != "" {
		tests, err := loadTests(r.testListFile)
		if err != nil {
			return err
		}
		order, err := listPackages(args)
		if err != nil {
			return err
		}
		args = goTestArgsFor(tests)
		slices.SortStableFunc(args[1:], func(a, b string) int { return slices.Index(order, a) - slices.Index(order, b) })
	}
	res, err := r.goTest(args)
	if err != nil && r.mayRetry(res) {
		fmt.Fprintln(r.out, "\nRetrying timing-sensitive tests:", res.failed)
		var again *results
		if again, err = r.goTest(append([]string{"-count=1", "-p=1", "-parallel=1"}, goTestArgsFor(res.failed)...)); err == nil {
			res.retried, res.failed = res.failed, nil
			res.skipped = append(res.skipped, again.skipped...)
		}
	}
	res.summarize(r.out)
	if err == nil && res.passed+len(res.retried)+len(res.skipped) == 0 {
		err = errors.New("no test was selected; check the packages and the -run pattern")
	}
	if r.skippedTestsFile != "" {
		err = errors.Join(err, saveTests(r.skippedTestsFile, res.skipped))
	}
	for _, t := range res.skipped {
		if r.failOnUnexpectedSkip && !slices.ContainsFunc(r.allowedSkips, func(prefix string) bool { return strings.HasPrefix(t.Reason, prefix) }) {
			err = errors.Join(err, fmt.Errorf("unexpected skip of %s: %s", t, t.Reason))
		}
	}
	return err
}

func (r runner) mayRetry(res *results) bool {
	unlisted := func(t test) bool { return !slices.Contains(r.retryable, t.String()) }
	return !res.failedOutsideTests && len(res.failed) > 0 && !slices.ContainsFunc(res.failed, unlisted)
}

func (r runner) goTest(args []string) (*results, error) {
	res := &results{output: map[test][]string{}, causes: map[test]string{}}
	cmd := exec.Command("go", slices.Concat([]string{"test", "-json"}, r.goTestFlags, args)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return res, err
	}
	if err := cmd.Start(); err != nil {
		return res, err
	}
	res.read(events, r.out)
	if err := cmd.Wait(); err != nil {
		return res, fmt.Errorf("go test: %w", err)
	}
	return res, nil
}

// listPackages returns the packages that match the patterns, in the order in which go test would start them.
func listPackages(patterns []string) ([]string, error) {
	cmd := exec.Command("go", append([]string{"list", "-find"}, patterns...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	return strings.Fields(string(out)), nil
}

func loadTests(file string) (tests []test, err error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(data, &tests)
	return tests, err
}

func saveTests(file string, tests []test) error {
	data, err := json.MarshalIndent(tests, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(file, data, 0o644)
}
