package placement

import (
	"testing"
	"time"
)

func TestUnresponsiveNodeIsSkippedWithBackoffThenGetsOneRequestAtATime(t *testing.T) {
	now := time.Unix(1e9, 0)
	var e Ejection
	away := func(what string, want bool) {
		t.Helper()
		if got := e.Until(now).After(now); got != want {
			t.Errorf("%s: ejected %v, want %v", what, got, want)
		}
	}
	away("a node never talked to", false)
	sent := now
	now = now.Add(300 * time.Millisecond)
	e.Silent(sent, now)
	away("silent", true)
	until := e.Until(now)
	e.Silent(sent, now.Add(time.Millisecond))
	if e.Until(now) != until {
		t.Error("a request sent before the failure was known made the ejection longer")
	}
	now = now.Add(time.Second)
	away("a second later", false)
	if trying, ok := e.Begin(now, false); !trying || !ok {
		t.Errorf("the first after an ejection: trying %v, ok %v", trying, ok)
	}
	away("tried by one", true)
	if _, ok := e.Begin(now, false); ok {
		t.Error("a second request tries the node")
	}
	if trying, ok := e.Begin(now, true); trying || !ok {
		t.Errorf("forced: trying %v, ok %v", trying, ok)
	}
	e.Silent(now, now.Add(time.Second))
	now = now.Add(time.Second)
	now = now.Add(1900 * time.Millisecond)
	away("silent again: twice as long", true)
	now = now.Add(200 * time.Millisecond)
	away("then over", false)
	e.Begin(now, false)
	e.Tried()
	away("the one that tried was given up by its client", false)
	e.Lives()
	if trying, ok := e.Begin(now, false); trying || !ok {
		t.Errorf("a node that answered: trying %v, ok %v", trying, ok)
	}
	for range 20 {
		e.Silent(now, now)
		now = now.Add(time.Nanosecond)
	}
	if d := e.Until(now).Sub(now); d > 30*time.Second {
		t.Errorf("ejected for %v", d)
	}
	e.Leaves(now)
	away("draining", true)
}

func TestSilenceSpansOnlyFailuresThatFollowEachOther(t *testing.T) {
	now := time.Unix(1e9, 0)
	var e Ejection
	failAfter := func(pause time.Duration) {
		sent := now.Add(pause)
		now = sent.Add(time.Second)
		e.Silent(sent, now)
	}
	expect := func(what string, want time.Duration) {
		t.Helper()
		if got := e.Silence(now); got != want {
			t.Errorf("%s: silent for %v, want %v", what, got, want)
		}
	}

	expect("without a failure", 0)
	failAfter(0)
	failAfter(maxSilenceGap)
	expect("after two failures", 2*time.Second+maxSilenceGap)
	failAfter(3 * maxSilenceGap)
	expect("after a long pause", time.Second)
	e.Silent(now.Add(-2*time.Second), now)
	expect("after an earlier request has failed too", 2*time.Second)
	e.Lives()
	expect("after a response", 0)
	failAfter(0)
	expect("after a response and a failure", time.Second)
	now = now.Add(2 * silenceMemory)
	expect("much later", 0)
}

func TestSilenceDoesNotDependOnTheOrderOfFailures(t *testing.T) {
	at := func(ms int) time.Time { return time.Unix(1000, 0).Add(time.Duration(ms) * time.Millisecond) }
	for _, order := range [][]int{{1500, 2750}, {2750, 1500}} {
		var e Ejection
		e.Silent(at(0), at(1400))
		for _, sent := range order {
			e.Silent(at(sent), at(2800))
		}
		if got := e.Silence(at(2800)); got != 2800*time.Millisecond {
			t.Errorf("requests sent at %v ms: got a silence of %v, want 2.8s", order, got)
		}
	}
}
