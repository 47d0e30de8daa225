package runtime_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// scriptedHandler is a loaded script. It is also the response writer for one request.
type scriptedHandler struct {
	*httptest.ResponseRecorder
	runtime    *runtime.Runtime
	onFlush    func()
	background chan error // receives the result of background work
}

func (h *scriptedHandler) Flush()                          { h.onFlush() }
func (h *scriptedHandler) Rest(_ runtime.Usage, err error) { h.background <- err }

func (h *scriptedHandler) serve(ctx context.Context, body io.Reader) (runtime.Usage, error) {
	h.ResponseRecorder = httptest.NewRecorder()
	return h.runtime.Invoke(ctx, "script", h, httptest.NewRequest(http.MethodPost, "/", body), nil)
}

func (h *scriptedHandler) expectResponse(t *testing.T, body io.Reader) {
	t.Helper()
	if _, err := h.serve(t.Context(), body); err != nil || h.Body.String() != wasmtest.ScriptText {
		t.Fatalf("response %q, %v", h.Body, err)
	}
}

// inBothWASIVersions runs a test with a script built for WASI 0.2, and again for 0.3.
func inBothWASIVersions(t *testing.T, spec runtime.Spec, steps []wasmtest.Step, test func(*testing.T, *scriptedHandler)) {
	if spec.Limits.Timeout == 0 {
		spec.Limits.Timeout = perigee.Duration(5 * time.Minute)
	}
	for version, wasm := range map[string][]byte{"0.2": wasmtest.WASI2Script(steps...), "0.3": wasmtest.WASI3Script(steps...)} {
		t.Run(version, func(t *testing.T) {
			r := open(t, runtime.Config{Logger: slog.New(slog.DiscardHandler)})
			spec.Function, spec.Wasm = "script", wasm
			if err := r.Load(t.Context(), "script", spec); err != nil {
				t.Fatal(err)
			}
			test(t, &scriptedHandler{runtime: r, onFlush: func() {}, background: make(chan error, 10)})
		})
	}
}

func respondThen(steps ...wasmtest.Step) []wasmtest.Step {
	return append([]wasmtest.Step{wasmtest.Respond, wasmtest.Write, wasmtest.Finish}, steps...)
}

func guestErrorOf(t *testing.T, err error) *runtime.GuestError {
	t.Helper()
	guest, ok := errors.AsType[*runtime.GuestError](err)
	if !ok {
		t.Fatalf("%v; want an error of the guest", err)
	}
	return guest
}

func TestComponentIsResetAndItsSmallResponseHasALength(t *testing.T) {
	inBothWASIVersions(t, runtime.Spec{}, respondThen(), func(t *testing.T, h *scriptedHandler) {
		for range 3 {
			h.expectResponse(t, nil)
			if h.Header().Get("Content-Length") == "" {
				t.Errorf("headers %v", h.Header())
			}
		}
	})
}

func TestComponentWorksOnAfterItsResponse(t *testing.T) {
	proceed := make(chan struct{})
	spec := runtime.Spec{Outbound: roundTripperFunc(func(*http.Request) (*http.Response, error) {
		<-proceed
		return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody}, nil
	})}
	for _, spec.Isolation = range []string{"", "fresh"} {
		inBothWASIVersions(t, spec, respondThen(wasmtest.Fetch), func(t *testing.T, h *scriptedHandler) {
			h.expectResponse(t, strings.NewReader("a body that the handler ignores"))
			proceed <- struct{}{}
			if err := <-h.background; err != nil {
				t.Error(err)
			}
		})
	}
}

func TestComponentThatTrapsAfterItsResponseHasResponded(t *testing.T) {
	inBothWASIVersions(t, runtime.Spec{}, respondThen(wasmtest.Crash), func(t *testing.T, h *scriptedHandler) {
		stalledUpload, _ := io.Pipe()
		for _, body := range []io.Reader{nil, stalledUpload} {
			h.expectResponse(t, body)
			if err := guestErrorOf(t, <-h.background); err.Kind != runtime.GuestTrap {
				t.Error(err)
			}
		}
	})
}

func TestComponentHasItsLimitsAfterItsResponse(t *testing.T) {
	spec := runtime.Spec{Limits: perigee.Limits{Fuel: 1_000_000}}
	inBothWASIVersions(t, spec, respondThen(wasmtest.Compute), func(t *testing.T, h *scriptedHandler) {
		h.expectResponse(t, nil)
		if err := guestErrorOf(t, <-h.background); err.Kind != runtime.GuestFuel {
			t.Error(err)
		}
	})

	// A patient request has no deadline, so only the timeout of background work can end this handler.
	spec = runtime.Spec{Patient: true, Limits: perigee.Limits{Timeout: perigee.Duration(time.Second)}}
	inBothWASIVersions(t, spec, respondThen(wasmtest.Sleep), func(t *testing.T, h *scriptedHandler) {
		h.expectResponse(t, nil)
		if err := guestErrorOf(t, <-h.background); err.Kind != runtime.GuestDeadline {
			t.Error(err)
		}
	})
}

func TestComponentSendsHeadersWhenItWaitsAndHasATimeoutAfterItsClientLeft(t *testing.T) {
	spec := runtime.Spec{Patient: true, Limits: perigee.Limits{Timeout: perigee.Duration(time.Second)}}
	inBothWASIVersions(t, spec, []wasmtest.Step{wasmtest.Respond, wasmtest.Sleep}, func(t *testing.T, h *scriptedHandler) {
		ctx, disconnect := context.WithCancel(t.Context())
		defer disconnect()
		h.onFlush = disconnect
		if usage, err := h.serve(ctx, nil); !errors.Is(err, context.Canceled) || !usage.Sent {
			t.Errorf("%+v, %v", usage, err)
		}
	})
}

// The next attempt of a canceled trigger must not find it running.
func TestCanceledTriggerDoesNotRunOnForItsTimeout(t *testing.T) {
	const timeout = time.Minute
	spec := runtime.Spec{Patient: true, Limits: perigee.Limits{Timeout: perigee.Duration(timeout)}}
	inBothWASIVersions(t, spec, []wasmtest.Step{wasmtest.Respond, wasmtest.Sleep}, func(t *testing.T, h *scriptedHandler) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		h.ResponseRecorder, h.onFlush = httptest.NewRecorder(), cancel
		r := httptest.NewRequest(http.MethodPost, "/", nil)
		r.Header.Set("Perigee-Trigger", perigee.TriggerQueue)

		usage, err := h.runtime.Invoke(ctx, "script", h, r, nil)
		if !errors.Is(err, context.Canceled) || usage.Wall > timeout/2 {
			t.Errorf("it ended after %v: %v", usage.Wall, err)
		}
	})
}

func TestComponentRunsToItsEndAfterItsClientLeft(t *testing.T) {
	var disconnect context.CancelFunc
	var finishedCalls atomic.Int32
	spec := runtime.Spec{Outbound: roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		disconnect()
		select {
		case <-r.Context().Done():
		case <-time.After(50 * time.Millisecond): // time for the disconnect to arrive
			finishedCalls.Add(1)
		}
		return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody}, nil
	})}

	steps := slices.Concat([]wasmtest.Step{wasmtest.Fetch, wasmtest.Fetch}, respondThen(wasmtest.Fetch))
	for _, spec.Isolation = range []string{"", "fresh"} {
		inBothWASIVersions(t, spec, steps, func(t *testing.T, h *scriptedHandler) {
			var ctx context.Context
			ctx, disconnect = context.WithCancel(t.Context())
			_, err := h.serve(ctx, nil)
			if calls := finishedCalls.Swap(0); !errors.Is(err, context.Canceled) || calls != 3 {
				t.Errorf("%d of 3 calls have finished: %v", calls, err)
			}
		})
	}
}

func TestFailedBodyEndsTheResponseWhileTheComponentRunsOn(t *testing.T) {
	proceed := make(chan struct{})
	spec := runtime.Spec{Outbound: roundTripperFunc(func(*http.Request) (*http.Response, error) {
		<-proceed
		return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody}, nil
	})}

	steps := []wasmtest.Step{wasmtest.Respond, wasmtest.Write, wasmtest.Abandon, wasmtest.Fetch}
	inBothWASIVersions(t, spec, steps, func(t *testing.T, h *scriptedHandler) {
		_, err := h.serve(t.Context(), strings.NewReader("a body that the handler ignores"))
		if guestErrorOf(t, err).Kind != runtime.GuestBadResponse {
			t.Error(err)
		}
		proceed <- struct{}{}
		if err := <-h.background; err != nil {
			t.Errorf("the failure is counted twice: %v", err)
		}
	})
}

func TestComponentThatLeavesItsBodyOpenFails(t *testing.T) {
	inBothWASIVersions(t, runtime.Spec{}, []wasmtest.Step{wasmtest.Respond, wasmtest.Write}, func(t *testing.T, h *scriptedHandler) {
		if _, err := h.serve(t.Context(), nil); guestErrorOf(t, err).Kind != runtime.GuestBadResponse {
			t.Error(err)
		}
	})
}

func TestComponentSendsNothingAfterALostRead(t *testing.T) {
	for _, last := range []wasmtest.Step{wasmtest.Finish, wasmtest.Sleep} {
		steps := []wasmtest.Step{wasmtest.Fetch, wasmtest.Respond, last}
		inBothWASIVersions(t, runtime.Spec{Outbound: closingGate}, steps, func(t *testing.T, h *scriptedHandler) {
			if usage, err := h.serve(t.Context(), nil); !errors.Is(err, errLostRead) || usage.Sent {
				t.Errorf("%+v, %v", usage, err)
			}
		})
	}
}

func TestComponentCheckNamesEachMissingImport(t *testing.T) {
	names := strings.Fields("a b c d e f g")
	_, err := runtime.Check(wasmtest.ImportingComponent("wasi:clocks/timezone@0.3.0", names...))
	for _, name := range names {
		if err == nil || !strings.Contains(err.Error(), "wasi:clocks/timezone@0.3#"+name) {
			t.Errorf("%v; want it to name %s", err, name)
		}
	}

	report, err := runtime.Check(wasmtest.ImportingComponent("spin:redis/redis@3.0.0", names...))
	if err != nil || strings.Count(strings.Join(report.Warnings, ""), "spin:redis/redis") != 1 {
		t.Errorf("warnings %q, %v; want the interface named once", report.Warnings, err)
	}
}
