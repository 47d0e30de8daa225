package edgeproxy

import (
	"net/http"
	"sync"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/clientregion"
)

type spanLog struct {
	mu  sync.Mutex
	all []Span
}

func (l *spanLog) Record(s Span) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, s)
}

// A request is traced if its client asks for it or the gateway samples it. An attempt's span is a child of the
// request's span, and the guest receives the innermost span.
func TestSpansAreRecordedOnlyForSampledRequests(t *testing.T) {
	const id = "0af7651916cd43dd8448eb211c80319c"
	var seen traceContext
	guest := newLocal(func(_ http.ResponseWriter, r *http.Request) { seen = traceContextFromHeader(r.Header) })
	ask := func(sample float64, parent string) []Span {
		spans := &spanLog{}
		p := newProxy(t, newWorld("fra-1"), "fra-1", guest, newHops(), quiet, func(c *Config) { c.Spans, c.TraceSample = spans, sample })
		r := request("GET", "/a?secret=1", nil)
		if parent != "" {
			r.Header.Set("Traceparent", parent)
		}
		send(p, r)
		return spans.all
	}
	equal(t, "spans of a request that nobody wants", len(ask(0, "")), 0)
	equal(t, "spans of a trace that is not sampled", len(ask(1, "00-"+id+"-b7ad6b7169203331-00")), 0)
	got := ask(0, "00-"+id+"-b7ad6b7169203331-01")
	if len(got) != 2 {
		t.Fatalf("spans: %+v", got)
	}
	run, whole := got[0], got[1]
	if whole.Name != "GET hello" || whole.Kind != SpanServer || whole.Parent != [8]byte{0xb7, 0xad, 0x6b, 0x71, 0x69, 0x20, 0x33, 0x31} || !whole.Remote {
		t.Errorf("the request: %+v", whole)
	}
	if run.Name != "run hello" || run.Parent != whole.ID || run.Trace != whole.Trace || run.Start.Before(whole.Start) || run.End.After(whole.End) {
		t.Errorf("the run: %+v below %+v", run, whole)
	}
	if seen.parentSpanID != run.ID || seen.traceIDHex() != id {
		t.Errorf("the guest is told %x of %s", seen.parentSpanID, seen.traceIDHex())
	}
	got = ask(1, "")
	if len(got) != 2 || got[1].Parent != [8]byte{} || got[1].Trace == [16]byte{} {
		t.Errorf("a trace that begins here: %+v", got)
	}
}

// The spans of failed attempts are marked as errors.
func TestEachHopAttemptGetsItsOwnSpan(t *testing.T) {
	var told []string
	hops := newHops()
	hops.on("syd-1", refuses("syd-1", perigee.RefusedOverloaded)).on("wdc-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
		told = append(told, r.Header.Get(headerTraceParent))
		return answers("hi")(r)
	})
	spans := &spanLog{}
	p := newProxy(t, newWorld("fra-1:absent", "wdc-1", "syd-1"), "fra-1", failing(nil), hops, quiet, func(c *Config) { c.Spans, c.TraceSample = spans, 1 })
	for range 20 { // the order of the two nodes is random
		send(p, request("GET", "/", nil))
	}
	failed, good := 0, map[[8]byte]bool{}
	for _, s := range spans.all {
		switch {
		case s.Kind == SpanClient && s.Failed != "":
			failed++
		case s.Kind == SpanClient:
			good[s.ID] = true
		}
	}
	if len(good) != 20 || len(told) != 20 || failed != len(hops.tried())-20 {
		t.Errorf("%d good hops, %d requests, %d failed of %d", len(good), len(told), failed, len(hops.tried()))
	}
	for _, s := range told {
		var tr traceContext
		if !tr.parse(s) || !good[tr.parentSpanID] {
			t.Errorf("%q is told to a worker, and no span", s)
		}
	}
}

func TestCallOfAnUnsampledRequestStartsNoTrace(t *testing.T) {
	spans := &spanLog{}
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), quiet, func(c *Config) { c.Spans, c.TraceSample = spans, 1 })
	call := perigee.WithCall(t.Context(), 1, "shop")

	sendTo(p, request("GET", "/", nil).WithContext(clientregion.With(call, "fra")), Target{Function: "hello"})
	equal(t, "spans of a request's call", len(spans.all), 0)
	sendTo(p, request("GET", "/", nil).WithContext(clientregion.WithClients(call, &clientregion.Clients{})), Target{Function: "hello"})
	equal(t, "spans of a background worker's call", len(spans.all), 2)
}

func TestSpansNameAFailureWithoutQuotingTheGuest(t *testing.T) {
	spans, guest := &spanLog{}, failing(&GuestError{Kind: FaultTrap, Detail: "panic: no card for anna"})
	send(newProxy(t, newWorld("fra-1"), "fra-1", guest, newHops(), quiet, func(c *Config) { c.Spans, c.TraceSample = spans, 1 }), request("GET", "/", nil))

	equal(t, "spans", len(spans.all), 2)
	for _, s := range spans.all {
		equal(t, s.Name, s.Failed, string(FaultTrap))
	}
}
