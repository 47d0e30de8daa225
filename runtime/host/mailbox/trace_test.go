package mailbox

import (
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

type tracedCaller struct{ trace *tracing.Parent }

func (tracedCaller) Deliver(Frame)            {}
func (c tracedCaller) Trace() *tracing.Parent { return c.trace }

func TestTraceSurvivesAWaitOnlyIfItsCallIsTheOnlyOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newTestObject()
		call := func(trace *tracing.Parent) *stream {
			o.Accept(Frame{Kind: FrameCall}, "", tracedCaller{trace})
			e, _ := o.take()
			if o.Trace() != trace {
				t.Fatalf("a call with the trace %v begins with %v", trace, o.Trace())
			}
			return e.stream
		}
		afterWait := func(when string, want *tracing.Parent) {
			o.RecheckTrace()
			if o.Trace() != want {
				t.Errorf("%s: got %v, want %v", when, o.Trace(), want)
			}
		}

		first := &tracing.Parent{}
		s := call(first)
		afterWait("alone", first)
		s.sendFrame(Frame{Kind: FrameLast})
		afterWait("after the reply", nil)

		call(nil)
		call(&tracing.Parent{})
		afterWait("beside another call", nil)
	})
}

// A timer of another request that is already due runs after a poll that does not wait.
func TestPollEndsTraceWhileRequestsOverlap(t *testing.T) {
	m, ended := New(Config{Budget: &countingBudget{}, Resident: true}), false
	m.Attach(Guest{TraceEnded: func() { ended = true }})
	begin := func() {
		r := new(http.Request).WithContext(tracing.With(t.Context(), &tracing.Parent{}))
		if _, err := m.Post(r, "/", ""); err != nil {
			t.Fatal(err)
		}
		m.take()
	}

	begin()
	wait, _ := m.waitOp(nil)
	for name, poll := range map[string]func(){"descriptor": func() { m.Ready() }, "pollable": func() { wait.(hostcall.Event)() }} {
		ended = false
		begin()
		poll()
		if m.Trace() != nil || !ended {
			t.Errorf("the trace is still set after a poll of the %s", name)
		}
	}
}
