package mailbox

import (
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee/internal/sys/tracing"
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
