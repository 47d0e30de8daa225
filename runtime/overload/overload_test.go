package overload

import (
	"testing"
	"time"
)

var start = time.Unix(1_000_000, 0)

// at is a time after the start.
func at(d time.Duration) time.Time { return start.Add(d) }

// decision is the limiter's decision on a request.
type decision struct {
	*Waiter
	said []bool
}

// enter submits a request. One that need not wait counts as admitted.
func enter(l *Limiter, f *Flow, now time.Time) *decision {
	d := &decision{Waiter: l.Enter(f, false, now)}
	if d.Waiter == nil {
		d.said = append(d.said, true)
		return d
	}
	d.Decide = func(admitted bool) { d.said = append(d.said, admitted) }
	return d
}

func (d *decision) is(admitted bool) bool { return len(d.said) == 1 && d.said[0] == admitted }

// fill admits as many requests of a flow as the limit allows.
func fill(t *testing.T, l *Limiter, f *Flow) {
	t.Helper()
	for l.Busy() < l.Limit() {
		if l.Enter(f, false, at(0)) != nil {
			t.Fatalf("%d of %d compute, and the next has to wait", l.Busy(), l.Limit())
		}
	}
}

func TestShortQueueServesOldestFirst(t *testing.T) {
	l, f := New(1, 8), &Flow{}
	fill(t, l, f)
	a, b := enter(l, f, at(0)), enter(l, f, at(time.Millisecond))
	if a.Patience != Patience || len(a.said)+len(b.said) > 0 || l.Waiting() != 2 {
		t.Fatalf("a short queue: patience %v, %d wait", a.Patience, l.Waiting())
	}
	l.Exit(f, time.Millisecond, 0, at(2*time.Millisecond))
	if !a.is(true) || len(b.said) > 0 || l.Busy() != l.Limit() {
		t.Errorf("said %v and %v", a.said, b.said)
	}
	if !l.GiveUp(b.Waiter) || l.GiveUp(b.Waiter) || l.GiveUp(a.Waiter) || l.Waiting() != 0 {
		t.Error("given up wrongly")
	}
}

// A queue that never empties serves the newest request and shortens all waits, until it has been empty again.
func TestQueueServesNewestRequestFirstUnderSustainedOverload(t *testing.T) {
	l, f := New(1, 8), &Flow{}
	fill(t, l, f)
	old := enter(l, f, at(0))
	late := at(Patience + time.Millisecond)
	young := enter(l, f, late)
	if young.Patience != Target {
		t.Errorf("patience %v in a queue that stays", young.Patience)
	}
	l.Exit(f, time.Millisecond, 0, late)
	if !young.is(true) || len(old.said) > 0 {
		t.Fatal("the oldest was served")
	}
	l.GiveUp(old.Waiter)
	if again := enter(l, f, late); again.Patience != Patience {
		t.Errorf("patience %v after it was empty", again.Patience)
	}
}

// A request that no other node can take may wait as long as a burst may last, newest first. This does not apply once
// the queue has stood for longer.
func TestRequestWithNoFallbackNodeMayQueueLongerDuringBurst(t *testing.T) {
	l, f := New(1, 8), &Flow{}
	fill(t, l, f)
	first := l.Enter(f, true, at(0))
	for after, want := range map[time.Duration]time.Duration{Patience + 1: Burst, Burst: Burst, Burst + 1: Target} {
		w := l.Enter(f, true, at(after))
		if first.Patience != Burst || w.Patience != want {
			t.Errorf("after %v: patience %v, want %v", after, w.Patience, want)
		}
		l.GiveUp(w)
	}
}

// A standing queue serves the oldest request that can still be in time, and occasionally the very oldest.
func TestQueueDoesNotStarveOldestRequestUnderSustainedOverload(t *testing.T) {
	l, f := New(1, 8), &Flow{}
	fill(t, l, f)
	var waits []*decision
	enter := func(after time.Duration) {
		d := &decision{Waiter: l.Enter(f, true, at(after))}
		d.Decide = func(admitted bool) { d.said = append(d.said, admitted) }
		waits = append(waits, d)
	}
	enter(0)
	late := maxWaitForTimelyResponse + time.Second
	for i := range admissionsPerOldestPick {
		enter(late + time.Duration(i))
	}
	for i := range admissionsPerOldestPick {
		if waits[0].is(true) {
			t.Fatalf("the very oldest came after %d others", i)
		}
		l.Exit(f, time.Millisecond, 0, at(late+time.Millisecond))
		if want := (i + 1) % admissionsPerOldestPick; !waits[want].is(true) {
			t.Fatalf("turn %d: it was not that of request %d", i, want)
		}
	}
}

// A request that waits for I/O frees its slot, and resumes without queueing.
func TestRequestWaitingForIOFreesItsConcurrencySlot(t *testing.T) {
	l, f := New(1, 8), &Flow{}
	for range 1000 {
		if l.Enter(f, false, at(0)) != nil {
			t.Fatal("refused though nobody computes")
		}
		l.Pause(f, at(0))
	}
	for range 1000 {
		l.Resume(f)
	}
	if l.Busy() != 1000 || l.Enter(f, false, at(0)) == nil {
		t.Errorf("%d compute, and one more may", l.Busy())
	}
}

// The total of many flows must be bounded as well.
func TestBusyFunctionDoesNotStarveOtherFunctions(t *testing.T) {
	l, greedy, modest := New(2, 8), &Flow{}, &Flow{}
	fill(t, l, greedy)
	crowd := enter(l, greedy, at(0))
	share := l.Limit() / 2
	for range share {
		if !enter(l, modest, at(0)).is(true) {
			t.Fatalf("%d of a share of %d compute", modest.runningRequests, share)
		}
	}
	next := enter(l, modest, at(0))
	if next.Waiter == nil {
		t.Fatal("more than its share")
	}
	for range share { // their share above the limit
		l.Exit(greedy, time.Millisecond, 0, at(0))
	}
	l.Exit(modest, time.Millisecond, 0, at(0))
	if !next.is(true) || len(crowd.said) > 0 {
		t.Errorf("the flow with fewer at work: %v, the other %v", next.said, crowd.said)
	}

	l = New(2, 8)
	for range 1000 {
		enter(l, &Flow{}, at(0))
	}
	if l.Busy() > 2*l.Limit() {
		t.Errorf("%d flows compute at a limit of %d", l.Busy(), l.Limit())
	}
}

func TestResumedRequestsDoNotTakeOtherFunctionsShares(t *testing.T) {
	for neighbours, share := range map[int]int{1: 4, 3: 2, 30: 1} {
		l, victim := New(2, 64), &Flow{}
		for range neighbours {
			f := &Flow{}
			for range 300 {
				l.Resume(f)
			}
		}
		for n := range share {
			if !enter(l, victim, at(0)).is(true) {
				t.Fatalf("beside %d neighbours: request %d of a share of %d has to wait", neighbours, n+1, share)
			}
		}
		next := enter(l, victim, at(0))
		l.Exit(victim, time.Millisecond, 0, at(0))
		if next.Waiter == nil || !next.is(true) {
			t.Errorf("beside %d neighbours: the request beyond the share did not wait for the next free slot", neighbours)
		}
	}
}

func TestFunctionsTakeTurnsWhenTooManyAreBusy(t *testing.T) {
	l, a, b := New(2, 2), &Flow{}, &Flow{}
	l.Resume(&Flow{})
	for range 10 {
		enter(l, a, at(0))
	}
	last := enter(l, b, at(0))
	l.Exit(a, time.Millisecond, 0, at(0))
	l.Exit(a, time.Millisecond, 0, at(0))
	if !last.is(true) {
		t.Error("the earlier function keeps the slot")
	}
}

// The queues are bounded by dropping requests from the longest one.
func TestFunctionWithLongestQueueLosesRequestsWhenTooManyWait(t *testing.T) {
	l, greedy, modest := New(1, 4), &Flow{}, &Flow{}
	fill(t, l, greedy)
	for l.Busy() < 2*l.Limit() { // exceed the other flow's share, so that all further requests wait
		l.Resume(modest)
	}
	first := enter(l, greedy, at(0))
	second := enter(l, greedy, at(0))
	mine := enter(l, modest, at(0))
	for l.Waiting() < l.queueCapacity() {
		enter(l, greedy, at(0))
	}
	newest := enter(l, greedy, at(0))
	if !first.is(false) || len(second.said)+len(mine.said)+len(newest.said) > 0 || l.Waiting() != l.queueCapacity() {
		t.Errorf("shed %v, %v, %v, %v; %d wait", first.said, second.said, mine.said, newest.said, l.Waiting())
	}
}

// The limit must settle slightly above the CPU capacity, rise only when it is reached, and stay within its bounds.
func TestConcurrencyLimitSettlesNearCPUCapacity(t *testing.T) {
	const processors = 4
	f, now := &Flow{}, at(0)
	settle := func(l *Limiter, processors float64) {
		for range 3000 {
			for l.Busy() < l.Limit() {
				l.Enter(f, false, now)
			}
			delayed := time.Duration(0) // as in a processor-sharing model
			if n := float64(l.Busy()); n > processors {
				delayed = time.Duration(float64(10*time.Millisecond) * (n/processors - 1))
			}
			now = now.Add(10 * time.Millisecond)
			l.Exit(f, 10*time.Millisecond, delayed, now)
		}
	}
	l := New(processors, 32*processors)
	if settle(l, processors); l.Limit() < processors+1 || l.Limit() > processors+limitHeadroom {
		t.Errorf("limit %d for %d processors", l.Limit(), processors)
	}
	if settle(l, 0.1); l.Limit() != processors {
		t.Errorf("limit %d where nothing fits; it is not to fall below %d", l.Limit(), processors)
	}
	if settle(l, 1e9); l.Limit() != 32*processors {
		t.Errorf("limit %d where nothing is delayed; it is to rise to %d", l.Limit(), 32*processors)
	}

	l = New(processors, 32*processors)
	before := l.Limit()
	f = &Flow{}
	for i := range 1000 {
		l.Enter(f, false, at(0))
		l.Exit(f, time.Millisecond, 0, at(time.Duration(i)*10*time.Millisecond))
	}
	if l.Limit() != before {
		t.Errorf("limit %d, was %d and never reached", l.Limit(), before)
	}
}

func TestFunctionCountsAsCongestedOnlyIfItsRequestsQueuedRecently(t *testing.T) {
	l, f := New(1, 8), &Flow{}
	fill(t, l, f)
	if _, yes := f.Crowded(time.Second, at(0)); yes {
		t.Error("nobody had to wait")
	}
	enter(l, f, at(0))
	if busy, yes := f.Crowded(time.Second, at(time.Second)); !yes || busy != l.Limit() {
		t.Errorf("%d compute, crowded %v", busy, yes)
	}
	if _, yes := f.Crowded(time.Second, at(2*time.Second)); yes {
		t.Error("that was long ago")
	}
}

func TestSmallNodeAdmitsBurstOfThousandsThatOnlyWait(t *testing.T) {
	const burst = 3000
	l, f, admitted := New(2, 64), &Flow{}, 0
	fill(t, l, f)
	for range burst {
		l.Enter(f, true, at(0)).Decide = func(ok bool) {
			if ok {
				admitted++
			}
		}
	}
	for elapsed := time.Duration(0); l.Waiting() > 0; elapsed += time.Millisecond {
		l.Pause(f, at(elapsed))
	}
	if admitted != burst {
		t.Errorf("%d of %d requests were admitted", admitted, burst)
	}
}

// With 100 admissions a second, a burst of 1,000 requests is worked off in time, and one of 4,000 is not.
func TestRequestThatCannotStartWithinBurstIsRefusedEarly(t *testing.T) {
	for queued, want := range map[int]time.Duration{1000: Burst, 4000: Target} {
		l, f := New(8, 8), &Flow{}
		fill(t, l, f)
		for range queued {
			w := l.Enter(f, true, at(0))
			w.Decide = func(bool) {}
			if w.Patience != Burst {
				t.Fatalf("patience %v before the pace is known", w.Patience)
			}
		}
		for i := range 100 {
			l.Exit(f, time.Millisecond, 0, at(time.Duration(i)*10*time.Millisecond))
		}
		if got := l.Enter(f, true, at(time.Second)).Patience; got != want {
			t.Errorf("patience %v behind %d requests, want %v", got, queued, want)
		}
	}
}
