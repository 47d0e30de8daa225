package edgeproxy

import (
	"io"
	"sync"
	"testing"
)

// testLog writes to a test's output until the test ends. net/http does not wait for an HTTP/2 handler whose connection has
// closed, so the log line of its request can come later.
type testLog struct {
	mu  sync.Mutex
	out io.Writer
}

func newTestLog(t testing.TB) *testLog {
	l := &testLog{out: t.Output()}
	t.Cleanup(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.out = io.Discard
	})
	return l
}

func (l *testLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.out.Write(p)
}
