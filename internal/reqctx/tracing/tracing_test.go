package tracing

import (
	"net/http"
	"reflect"
	"testing"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

const withoutFlags = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-"

func TestUnsampledRequestAllocatesNothing(t *testing.T) {
	for _, in := range []http.Header{{}, {HeaderParent: {withoutFlags + "00"}}} {
		var shared Shared
		out := http.Header{}
		n := testing.AllocsPerRun(100, func() {
			ctx := With(t.Context(), FromHeader(in))
			shared.Enter(From(ctx))
			From(With(ctx, shared.Current())).AddTo(out)
			shared.Leave(From(ctx))
		})
		if n != 0 || len(out) != 0 {
			t.Errorf("%v: %v allocations, and the call has %v", in, n, out)
		}
	}
}

func TestCallGetsTheTraceUnlessItHasItsOwn(t *testing.T) {
	in := http.Header{HeaderParent: {withoutFlags + "01"}, HeaderState: {"a=b"}}
	plain, own := http.Header{}, http.Header{HeaderParent: {"own"}}
	FromHeader(in).AddTo(plain)
	FromHeader(in).AddTo(own)
	if !reflect.DeepEqual(plain, in) || !reflect.DeepEqual(own, http.Header{HeaderParent: {"own"}}) {
		t.Errorf("the calls have %v and %v", plain, own)
	}
}

func TestSharedHasNoTraceWhileRequestsOverlap(t *testing.T) {
	var s Shared
	p := &Parent{}
	for i, step := range []struct {
		do            func(*Parent)
		request, want *Parent
	}{{s.Enter, p, p}, {s.Enter, nil, nil}, {s.Leave, nil, p}, {s.Enter, nil, nil}, {s.Leave, p, nil}} {
		step.do(step.request)
		if got := s.Current(); got != step.want {
			t.Errorf("step %d: got %v, want %v", i, got, step.want)
		}
	}
}

// FuzzFromHeader checks that OpenTelemetry's own parser reads every trace that is passed on.
func FuzzFromHeader(f *testing.F) {
	f.Add(withoutFlags + "01")
	f.Add("01" + withoutFlags[2:] + "ff-more")
	f.Fuzz(func(t *testing.T, value string) {
		p, out := FromHeader(http.Header{HeaderParent: {value}}), http.Header{}
		if p == nil {
			return
		}

		p.AddTo(out)
		got := trace.SpanContextFromContext(propagation.TraceContext{}.Extract(t.Context(), propagation.HeaderCarrier(out)))
		if !got.IsSampled() || got.TraceID().String() != value[3:35] || got.SpanID().String() != value[36:52] {
			t.Errorf("%q is passed on as %v", value, out)
		}
	})
}
