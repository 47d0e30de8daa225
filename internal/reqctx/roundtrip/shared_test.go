package roundtrip

import (
	"fmt"
	"testing"
)

func stepsTo(t *Trace, destination string) int {
	steps, _ := t.Finish()
	return steps[destination]
}

func TestSharedChargesOnlyTheRequestsThatWait(t *testing.T) {
	var s Shared
	process := From(s.Context(t.Context()))
	var stream Trace // an event stream that stays open and makes no calls
	s.Enter(&stream)
	var slow [10]Trace
	var calls [10]Call
	for round := range 6 {
		for i := range slow {
			if round == 0 {
				s.Enter(&slow[i])
			}
			calls[i].End(1)
			var quick Trace
			s.Enter(&quick)
			if round < 5 {
				calls[i] = process.Begin("db")
			} else {
				s.Leave(&slow[i])
			}
			s.Leave(&quick)
			if n := stepsTo(&quick, "db"); n != 0 {
				t.Errorf("a request without calls has %d round trips", n)
			}
		}
	}
	for i := range slow {
		if n := stepsTo(&slow[i], "db"); n != 5 {
			t.Errorf("request %d has %d round trips, want 5", i, n)
		}
	}
	if n := stepsTo(&stream, "db"); n != 0 {
		t.Errorf("the stream has %d round trips", n)
	}
}

func TestSharedCountsParallelCallsOnceAndIgnoresBackgroundCalls(t *testing.T) {
	var s Shared
	process := From(s.Context(t.Context()))
	background := process.Begin("db")
	var request Trace
	s.Enter(&request)
	background.End(1)
	for _, c := range []Call{process.Begin("db"), process.Begin("db"), process.Begin("db")} {
		c.End(1)
	}
	if n := stepsTo(&request, "db"); n != 1 {
		t.Errorf("%d round trips, want 1", n)
	}
}

func TestSharedReportsACalleeToEveryRequestInFlight(t *testing.T) {
	var s Shared
	reports := 0
	for range 3 {
		s.Enter(NewTrace(func(string) { reports++ }))
	}
	From(s.Context(t.Context())).Begin(Function("stock"))
	if reports != 3 {
		t.Errorf("%d of 3 requests report the callee", reports)
	}
}

func TestSharedChargesAFailedHandshakeToTheRequestThatWaits(t *testing.T) {
	var s Shared
	process := From(s.Context(t.Context()))
	pool := process.Begin("pool") // it connects at startup
	pool.NotConnected()

	var first, second, quick Trace
	s.Enter(&first)
	s.Enter(&second)
	own := process.Begin("db")
	s.Enter(&quick)
	own.NotConnected()
	pool.NotConnected()
	if got := fmt.Sprint(first.Unconnected(), second.Unconnected(), quick.Unconnected()); got != "[pool] [db] []" {
		t.Error(got)
	}
}
