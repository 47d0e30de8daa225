// Package poll waits for conditions in tests.
package poll

import (
	"errors"
	"testing"
	"time"
)

// Until waits for cond to return true, and fails the test after a minute. what describes the condition.
func Until(t testing.TB, what string, cond func() bool) {
	t.Helper()
	Within(t, time.Minute, what, cond)
}

// Within is like Until with a custom timeout.
func Within(t testing.TB, timeout time.Duration, what string, cond func() bool) {
	t.Helper()
	NoError(t, timeout, what, func() error {
		if !cond() {
			return errors.New("the condition is still false")
		}
		return nil
	})
}

// NoError calls f until it returns nil. After the timeout, it fails the test with the last error.
func NoError(t testing.TB, timeout time.Duration, what string, f func() error) {
	t.Helper()
	start := time.Now()
	for err := f(); err != nil; err = f() {
		elapsed := time.Since(start)
		if elapsed > timeout {
			t.Fatalf("%s: timed out after %v: %v", what, timeout, err)
		}
		// Back off, so that short waits return promptly and long ones use little CPU.
		time.Sleep(min(time.Millisecond+elapsed/20, 10*time.Millisecond))
	}
}
