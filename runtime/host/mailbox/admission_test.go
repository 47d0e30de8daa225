package mailbox

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// timedCall records how a call has ended.
type timedCall struct {
	arrived time.Time
	took    time.Duration
	last    Frame
}

func (c *timedCall) Deliver(f Frame) { c.took, c.last = time.Since(c.arrived), f }

// offerCalls posts calls to an object that handles one at a time, and returns the durations by outcome.
func offerCalls(t *testing.T, o *testObject, count int, interval, perCall time.Duration) (answered, refused []time.Duration) {
	calls := make([]timedCall, count)
	var posted atomic.Bool
	go func() {
		for i := range calls {
			calls[i].arrived = time.Now()
			o.Accept(Frame{Kind: FrameCall}, "", &calls[i])
			time.Sleep(interval)
		}
		posted.Store(true)
	}()
	for !posted.Load() || !o.Empty() {
		e, ok := o.take()
		time.Sleep(perCall)
		if ok {
			e.stream.sendFrame(Frame{Kind: FrameLast})
		}
	}
	for _, c := range calls {
		switch {
		case c.last.Kind == FrameLast:
			answered = append(answered, c.took)
		case strings.Contains(string(c.last.Data), "the call has not run"):
			refused = append(refused, c.took)
		default:
			t.Fatalf("a call ended with %+v", c.last)
		}
	}
	if taken := o.TakeCalls(); taken != int64(len(answered)) || o.budget.Load() != 0 {
		t.Errorf("%d calls ran, %d were answered, and %d bytes are reserved", taken, len(answered), o.budget.Load())
	}
	return answered, refused
}

func TestOverloadRefusesCallsInTimeButBurstsOnlyWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const maxWait, perCall = 20 * time.Second, 100 * time.Millisecond
		o := newTestObject()
		o.SetAdmission(Admission{MaxWait: maxWait})
		for _, overload := range []time.Duration{2, 10} {
			if _, refused := offerCalls(t, o, maxOpenCalls, 0, time.Millisecond); len(refused) > 0 {
				t.Errorf("%d calls of a burst were refused", len(refused))
			}
			answered, refused := offerCalls(t, o, 3000*int(overload), perCall/overload, perCall)
			if slowest := slices.Max(answered); slowest > maxWait+perCall || len(answered) < 2950 {
				t.Errorf("%d times the capacity: %d calls were answered, the slowest after %v", overload, len(answered), slowest)
			}
			slices.Sort(refused)
			if refused[len(refused)/2] > 0 || refused[len(refused)-1] > maxWait {
				t.Errorf("%d times the capacity: the median refusal took %v, and the slowest %v", overload, refused[len(refused)/2], refused[len(refused)-1])
			}
			time.Sleep(overloadMemory)
		}
	})
}

// testPacer decides each permit with the next value from a channel.
type testPacer struct {
	decisions chan error
	held      atomic.Int64
}

func (*testPacer) Paced() bool { return true }
func (*testPacer) Taken()      {}

func (p *testPacer) Acquire() (func(), error) {
	if err := <-p.decisions; err != nil {
		return nil, err
	}
	p.held.Add(1)
	return func() { p.held.Add(-1) }, nil
}

func TestPacedCallRunsOnlyWithPermit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, p := newTestObject(), &testPacer{decisions: make(chan error)}
		o.SetAdmission(Admission{Pacer: p})
		post := func(text string) Peer { return o.Accept(Frame{Kind: FrameCall, Text: true, Data: []byte(text)}, "", o) }
		decide := func(err error) {
			p.decisions <- err
			synctest.Wait()
		}
		take := func(want any, permits int64) {
			t.Helper()
			if e, _ := o.take(); e.data != want || p.held.Load() != permits {
				t.Fatalf("the guest got %v with %d permits held, want %v with %d", e.data, p.held.Load(), want, permits)
			}
		}
		post("refused")
		post("upload").Deliver(Frame{Kind: FrameMessage, Text: true, Data: []byte("body")})
		take(nil, 0)
		decide(errors.New("too many writes"))
		o.expect(t, "1013 the Durable Object is overloaded, and the call has not run: too many writes")
		take(nil, 0)
		decide(nil)
		take("upload", 1)
		take("body", 1)
		take(nil, 0) // The call is unanswered, and may be waiting for another one.

		post("rejected")
		take(nil, 0)
		o.Reject(Frame{Kind: FrameRefused})
		decide(nil)
		take(nil, 0)

		post("crashes")
		take(nil, 0)
		decide(nil)
		take("crashes", 1)
		o.Detach(&Reset{})
		take(nil, 0)
	})
}
