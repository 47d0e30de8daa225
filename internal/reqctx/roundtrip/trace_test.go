package roundtrip

import (
	"maps"
	"strings"
	"testing"
	"time"
)

func expectSteps(t *testing.T, trace *Trace, want map[string]int) {
	t.Helper()
	if got, _ := trace.Finish(); !maps.Equal(got, want) {
		t.Errorf("got the steps %v, want %v", got, want)
	}
}

// In a script, "a1" begins a call to a, and its second occurrence ends that call.
func TestConcurrentCallsCountOnce(t *testing.T) {
	for script, want := range map[string]map[string]int{
		"":                        nil,
		"a1 a1 a2 a2 a3 a3":       {"a": 3},
		"a1 a2 a3 a2 a1 a3":       {"a": 1},
		"a1 b1 a1 b1 a2 a2":       {"a b": 1, "a": 1},
		"a1 a2 a1 a3 a2 a4 a3 a4": {"a": 2}, // a pool of two connections
		"b1 a1 a1 a2 a2 b1":       {"a b": 1, "a": 1},
		"a1 a1 b1":                {"a": 1}, // the response did not wait for b
	} {
		t.Run(script, func(t *testing.T) {
			trace, open := &Trace{}, map[string]Call{}
			for _, name := range strings.Fields(script) {
				if call, ok := open[name]; ok {
					call.End(1)
				} else {
					open[name] = trace.Begin(name[:1])
				}
			}
			expectSteps(t, trace, want)
		})
	}
}

func TestTraceIsBounded(t *testing.T) {
	trace := &Trace{}
	for i := range 100 * maxSteps {
		name := string(rune('A' + i%50))
		trace.Begin(name).End(1)
		trace.Connected(name, time.Millisecond)
	}
	if steps, connects := trace.Finish(); len(trace.steps) != maxSteps || len(steps) != maxDestinations || len(connects) != maxDestinations {
		t.Errorf("%d steps, %d destinations, %d handshakes", len(trace.steps), len(steps), len(connects))
	}
}

func TestPooledConnectionCountsForCurrentRequest(t *testing.T) {
	var pool Pool
	first, second := &Trace{}, &Trace{}
	pool.Serve(With(t.Context(), first))
	s := NewStream(pool.Context(With(t.Context(), first)), "db")
	s.Sending()
	s.Sending() // pipelined
	s.Received()
	s.Received()
	s.Sending() // gets no reply in this request
	expectSteps(t, first, map[string]int{"db": 1})

	pool.Serve(With(t.Context(), second))
	for range 3 {
		s.Sending()
		s.Received()
	}
	expectSteps(t, second, map[string]int{"db": 3})
}

func TestBackgroundCallsToFunctionsAreReported(t *testing.T) {
	got := ""
	trace := NewTrace(func(name string) { got += name })
	trace.Begin(Host("db:5432"))
	trace.Finish()
	trace.Begin(Function("audit"))
	if got != "audit" {
		t.Errorf("reported %q", got)
	}
}
