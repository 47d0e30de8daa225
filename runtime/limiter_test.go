package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/overload"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// computing returns a guest that computes until it is stopped.
func computing() []byte {
	var m Module
	m.Memory(1, 0)
	handler(&m, Loop(Br(0)), Const64(0))
	return m.Bytes()
}

// gauge returns the value of a gauge.
func gauge(t testing.TB, reg *prometheus.Registry, name string) float64 {
	t.Helper()
	all, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	t.Fatalf("there is no metric %s", name)
	return 0
}

// aloneWriter is the response writer of a request that no other node can take.
type aloneWriter struct {
	*httptest.ResponseRecorder
	accepted chan struct{}
}

func (aloneWriter) Alone() bool { return true }
func (w aloneWriter) Accept()   { w.accepted <- struct{}{} }

// A node with the maximum number of computing guests refuses further requests for that function before they start, and
// reports that it is full. Another function still runs, and waiting guests do not count.
func TestCPUOverloadRefusesRequestsOnlyForCPUBoundFunction(t *testing.T) {
	reg := prometheus.NewRegistry()
	r := open(t, runtime.Config{Metrics: runtime.NewMetrics(reg)})
	load(t, r, "greedy", computing(), perigee.Limits{})
	load(t, r, "modest", Answer("fine"), perigee.Limits{})
	load(t, r, "waiting", waiting().Bytes(), perigee.Limits{})

	var waits sync.WaitGroup
	let := make(chan struct{})
	for range 100 { // more than the initial limit
		h := held{make(chan struct{}), let}
		waits.Go(func() { _, _, _ = invoke(t, r, "waiting", httptest.NewRequest("POST", "/", h)) })
		<-h.entered
	}
	if n := gauge(t, reg, "perigee_runtime_computing_requests"); n != 0 {
		t.Errorf("%v guests compute, all wait", n)
	}

	ctx, cancel := context.WithCancel(t.Context())
	var runs sync.WaitGroup
	limit := int(gauge(t, reg, "perigee_runtime_limit_requests"))
	for range limit {
		runs.Go(func() { _, _, _ = invoke(t, r, "greedy", get("/").WithContext(ctx)) })
	}
	for deadline := time.Now().Add(time.Minute); gauge(t, reg, "perigee_runtime_computing_requests") < float64(limit); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d requests that compute do not count", limit)
		}
	}
	full := (*runtime.Overload)(nil)
	poll.NoError(t, time.Minute, "the node to report that it is full", func() error { // it does so for a second after a refusal
		w, usage, err := invoke(t, r, "greedy", get("/"))
		if !errors.As(err, &full) || full.Limit != runtime.LimitNodeProcessor || usage.Start != "" || len(w.Header()) > 0 {
			t.Errorf("one more than %d: %v", limit, err)
		}
		if load, _ := r.Stats("greedy"); load.InFlight < load.Slots || int(load.Slots) > limit {
			return fmt.Errorf("it says %+v", load)
		}
		return nil
	})
	if w, _, err := invoke(t, r, "modest", get("/")); err != nil || w.Body.String() != "fine" {
		t.Errorf("the neighbour: %v, %q", err, w.Body)
	}

	// A request that no other node can take is immediately reported as waiting, and runs when there is capacity.
	last, stop := context.WithCancel(t.Context())
	lone := aloneWriter{httptest.NewRecorder(), make(chan struct{}, 8)}
	ended := make(chan error, 1)
	go func() {
		_, err := r.Invoke(last, "greedy", lone, get("/"), nil)
		ended <- err
	}()
	select {
	case <-lone.accepted:
	case err := <-ended:
		t.Fatalf("the last node refuses: %v", err)
	}
	cancel()
	runs.Wait()
	for deadline := time.Now().Add(time.Minute); gauge(t, reg, "perigee_runtime_computing_requests") != 1; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the one that waited does not run")
		}
	}
	stop()
	if err := <-ended; errors.As(err, &full) {
		t.Error(err)
	}
	close(let)
	waits.Wait()
	if n := gauge(t, reg, "perigee_runtime_computing_requests"); n != 0 {
		t.Errorf("%v guests compute, all have ended", n)
	}
}

func TestQueuedRequestIsRefusedBeforeItsTimeout(t *testing.T) {
	for limit, pages := range map[string]int{runtime.LimitNodeProcessor: 1, runtime.LimitNodeMemory: 128 * 16} {
		reg := prometheus.NewRegistry()
		r := open(t, runtime.Config{MemoryBudget: 256 * perigee.MiB, Metrics: runtime.NewMetrics(reg)})
		var m Module
		m.Memory(pages, 0)
		handler(&m, Loop(Br(0)), Const64(0))
		load(t, r, "f", m.Bytes(), perigee.Limits{})
		ctx, cancel := context.WithCancel(t.Context())
		var runs sync.WaitGroup
		for n := 1; ; n++ {
			runs.Go(func() { _, _ = r.Invoke(ctx, "f", patientWriter{httptest.NewRecorder()}, get("/"), nil) })
			poll.Until(t, "the request runs", func() bool { return gauge(t, reg, "perigee_runtime_inflight_requests") == float64(n) })
			if limit == runtime.LimitNodeMemory || float64(n) >= gauge(t, reg, "perigee_runtime_limit_requests") {
				break
			}
		}
		// The context never expires, so a slow machine cannot change the result.
		began := time.Now()
		_, err := r.Invoke(withDeadline{ctx, began.Add(400 * time.Millisecond)}, "f", patientWriter{httptest.NewRecorder()}, get("/"), nil)
		if full, ok := errors.AsType[*runtime.Overload](err); !ok || full.Limit != limit || time.Since(began) >= overload.Burst {
			t.Errorf("%s: after %v: %v", limit, time.Since(began), err)
		}
		cancel()
		runs.Wait()
	}
}

type withDeadline struct {
	context.Context
	deadline time.Time
}

func (c withDeadline) Deadline() (time.Time, bool) { return c.deadline, true }

// loopingAfterWait returns a guest that reads its request body and then computes until it is stopped.
func loopingAfterWait() []byte {
	var m Module
	read := m.Import("http_handler", "read_body", "iii:I")
	m.Memory(1, 0)
	handler(&m, Const(0), Const(16), Const(4), Call(read), drop, Loop(Br(0)), Const64(0))
	return m.Bytes()
}

// heldEmpty is like held, but ends without an error.
type heldEmpty struct{ held }

func (h heldEmpty) Read(p []byte) (int, error) {
	_, _ = h.held.Read(p)
	return 0, io.EOF
}

func TestFunctionThatLoopsAfterWaitingLeavesOthersTheirShare(t *testing.T) {
	reg := prometheus.NewRegistry()
	r := open(t, runtime.Config{Metrics: runtime.NewMetrics(reg)})
	load(t, r, "greedy", loopingAfterWait(), perigee.Limits{})
	load(t, r, "modest", worker(), perigee.Limits{})

	const loops = 200
	var runs sync.WaitGroup
	defer runs.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	let := make(chan struct{})
	for range loops {
		h := held{make(chan struct{}), let}
		runs.Go(func() {
			_, _, _ = invoke(t, r, "greedy", httptest.NewRequestWithContext(ctx, "POST", "/", heldEmpty{h}))
		})
		<-h.entered
	}
	close(let)
	poll.NoError(t, time.Minute, "the loops to start", func() error {
		if n := gauge(t, reg, "perigee_runtime_computing_requests"); n < loops {
			return fmt.Errorf("%v compute", n)
		}
		return nil
	})
	if _, _, err := invoke(t, r, "modest", httptest.NewRequest("POST", "/", &work{units: 1000})); err != nil {
		t.Error(err)
	}
}
