package dev

import (
	"path/filepath"
	"testing"
)

func TestOnlyTheFirstSessionOwnsItsData(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shop")
	expect := func(name string, l *dataLocks, owns bool) {
		t.Helper()
		t.Cleanup(l.release)
		l.claim(dir)
		if l.isForeign(dir) == owns {
			t.Errorf("%s: owns the data = %v, want %v", name, !owns, owns)
		}
	}

	var first, second, third dataLocks
	expect("the first session", &first, true)
	expect("the second session", &second, false)
	expect("the first session after a reload", &first, true)

	first.release()
	expect("the second session with its stale copy", &second, false)
	expect("a new session", &third, true)
}
