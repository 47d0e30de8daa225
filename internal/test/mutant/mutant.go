// Package mutant runs mutation tests, which check that a test fails when a safeguard is removed.
//
// Each line of a list has four tab-separated columns: a file, a text that occurs exactly once in it, the
// replacement, and the test that must then fail (TestX or TestX/subtest). Write a tab inside a column as \t.
// Lines that start with # are comments.
package mutant

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Run applies each mutation without modifying the source files and checks that its test fails. This is slow, so
// it requires PERIGEE_MUTANTS=1 (make mutants). Otherwise Run checks only that each text still occurs in the
// code.
func Run(t *testing.T, list string) {
	lines, err := os.ReadFile(list)
	if err != nil {
		t.Fatal(err)
	}
	run := os.Getenv("PERIGEE_MUTANTS") != ""
	for line := range strings.Lines(string(lines)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		f := strings.Split(strings.ReplaceAll(strings.TrimSuffix(line, "\n"), `\t`, "\v"), "\t")
		if len(f) != 4 {
			t.Fatalf("mutation %q has %d columns, want 4", line, len(f))
		}
		for i := range f {
			f[i] = strings.ReplaceAll(f[i], "\v", "\t")
		}
		src, err := os.ReadFile(f[0])
		if err != nil || strings.Count(string(src), f[1]) != 1 {
			t.Errorf("%s contains the text to mutate, %q, %d times, want exactly once (%v)", f[0], f[1], strings.Count(string(src), f[1]), err)
			continue
		}
		if run {
			t.Run(strings.TrimSpace(f[1]), func(t *testing.T) {
				checkMutantFails(t, f[0], strings.Replace(string(src), f[1], f[2], 1), f[3])
			})
		}
	}
}

func checkMutantFails(t *testing.T, file, src, test string) {
	t.Parallel()
	top, _, _ := strings.Cut(test, "/")
	files := withoutOtherTests(readTestFiles(t), top)
	original := writeOverlay(t, files)
	files[file] = src
	mutated := writeOverlay(t, files)

	out, err := runTest(t, mutated, test)
	if timedOut(out) { // the cause may be a busy machine, or an engine that was not compiled yet
		if out, err := runTest(t, original, test); err != nil {
			t.Fatalf("%s also fails with the safeguard in place: %v\n%s", test, err, out)
		}
		out, err = runTest(t, mutated, test)
	}
	switch {
	case err == nil:
		t.Errorf("%s still passes with this safeguard removed", test)
	case timedOut(out), strings.Contains(out, "runtime: out of memory") && !strings.Contains(out, "[build failed]"):
		t.Logf("%s hangs or exhausts the memory with this safeguard removed", test)
	case !strings.Contains(out, "--- FAIL: "+test): // subtest results are indented
		t.Errorf("the mutated test did not run: %v\n%s", err, out)
	}
}

func timedOut(output string) bool { return strings.Contains(output, "panic: test timed out") }

// runTest runs one test with the files of an overlay, and returns the output.
func runTest(t *testing.T, overlay, test string) (string, error) {
	// A mutated test may wait a minute for a condition before it fails. Most of the CPU time goes to the compiler, which is
	// faster without inlining and with fewer garbage collections.
	c := exec.CommandContext(t.Context(), "go", "test", "-trimpath", "-vet=off", "-count=1", "-timeout=3m", "-failfast",
		"-gcflags=-l -dwarf=false", "-exec=env -u GOGC", "-overlay", overlay, "-run", "^"+strings.ReplaceAll(test, "/", "$/^")+"$", ".")
	c.Env = append(os.Environ(), "PERIGEE_MUTANTS=", "GOGC=800")
	out, err := c.CombinedOutput()
	return string(out), err
}
