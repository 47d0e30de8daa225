// Package need skips tests whose requirements are not met. Each skip message names the requirement and says how to
// meet it, because `make test` prints these messages in its summary.
package need

import (
	"os"
	"os/exec"
	"testing"
)

// Long skips a slow test unless PERIGEE_LONG is set, as it is by `make test-all`.
func Long(t testing.TB) {
	t.Helper()
	if !LongEnabled() {
		t.Skip("long test: run `make test-all`")
	}
}

// LongEnabled reports whether long tests run.
func LongEnabled() bool { return os.Getenv("PERIGEE_LONG") != "" }

// VeryLong is like Long, but also skips the test if PERIGEE_LONG is "quick", as it is in .ci/run. Call it inside the test
// function, where `make test-very-long` looks for it.
func VeryLong(t testing.TB) {
	t.Helper()
	Long(t)
	if os.Getenv("PERIGEE_LONG") == "quick" {
		t.Skip("very long test: run `make test-very-long`")
	}
}

// LongOrRace is like Long, but the test also runs under the race detector. Use it for a slow test of concurrent code,
// which Long would remove from `make race`.
func LongOrRace(t testing.TB) {
	t.Helper()
	if !raceDetector {
		Long(t)
	}
}

// Benchmark skips a measurement unless PERIGEE_FIGURES is set, as it is by the benchmark targets.
func Benchmark(t testing.TB) {
	t.Helper()
	if os.Getenv("PERIGEE_FIGURES") == "" {
		t.Skip("benchmark: see `make bench-help`")
	}
}

// Conformance returns the directory of third-party test data, or skips the test if none is configured.
func Conformance(t testing.TB) string {
	t.Helper()
	dir := os.Getenv("PERIGEE_CONFORMANCE")
	if dir == "" {
		t.Skip("needs third-party test data: set PERIGEE_CONFORMANCE (see docs/internals/testing.md)")
	}
	return dir
}

// Tool returns the path of a program, or skips the test if the program is not on PATH.
func Tool(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("needs %s: install it and add it to PATH", name)
	}
	return path
}
