package runtime_test

import (
	"bytes"
	"context"
	"os"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

func TestTimerFromStartupDoesNotFireInEveryRequest(t *testing.T) {
	if runtime.Instrumented > 1 {
		t.Skip("each load takes seconds under the race detector, and the guest has one thread")
	}
	const period = 3 * time.Second
	r := open(t, runtime.Config{})
	body := func(id perigee.RevisionID, path string) string {
		w, _, err := invoke(t, r, id, get(path))
		if err != nil {
			t.Fatal(err)
		}
		return w.Body.String()
	}

	for _, isolation := range []string{"request", "image", "shared"} {
		env := map[string]string{"TICK": period.String()}
		if isolation == "image" {
			env["CLOCK"] = "init"
		}
		if err := r.Load(t.Context(), perigee.RevisionID(isolation), runtime.Spec{Wasm: testguest(t), Env: env, Isolation: isolation}); err != nil {
			t.Fatal(err)
		}
	}
	before := map[perigee.RevisionID]string{"request": body("request", "/ticks"), "image": body("image", "/ticks")}

	poll.Until(t, "the ticker of a shared instance to fire", func() bool { return body("shared", "/ticks") != "0" })
	poll.Until(t, "a time from the startup to age", func() bool {
		uptime, _ := time.ParseDuration(body("image", "/uptime"))
		return uptime > period
	})
	for id, want := range before {
		if got := body(id, "/ticks"); got != want {
			t.Errorf("isolation %s: the ticker has fired %s times, want %s", id, got, want)
		}
	}
}

func TestShortTickerIsReadyForHandlersButWakesNoGoroutine(t *testing.T) {
	need.Long(t)
	r := open(t, runtime.Config{})
	earlier := bytes.ReplaceAll(testguest(t), []byte("perigee_await_timer"), []byte("perigee_not_defined"))
	for name, wasm := range map[string][]byte{"current": testguest(t), "earlier release": earlier} {
		t.Run(name, func(t *testing.T) {
			if err := r.Reload(t.Context(), "ticking", runtime.Spec{Wasm: wasm, Env: map[string]string{"TICK": "1500ms"}}); err != nil {
				t.Fatal(err)
			}
			expectStartup(t, r, runtime.Spec{Wasm: wasm}, "")
			time.Sleep(2 * time.Second) // Both tickers are overdue by the real clock.

			expectResponseFromImage(t, r, "/limited", "ready")
			poll.Until(t, "a request without a tick", func() bool {
				w, _, err := invoke(t, r, "ticking", get("/ticks"))
				return err == nil && w.Body.String() == "0"
			})
		})
	}
}

func TestTimerThatOnlyHandlersReadExpires(t *testing.T) {
	need.Long(t)
	r := open(t, runtime.Config{})
	specs := map[perigee.RevisionID]runtime.Spec{
		"current":            {Wasm: testguest(t)},
		"after a collection": {Wasm: testguest(t), Env: map[string]string{"DISCARD": "10"}},
		"earlier release":    {Wasm: bytes.ReplaceAll(testguest(t), []byte("perigee_await_timer"), []byte("perigee_not_defined"))},
	}
	for id, spec := range specs {
		if err := r.Load(t.Context(), id, spec); err != nil {
			t.Fatal(err)
		}
	}

	for id := range specs {
		t.Run(string(id), func(t *testing.T) {
			poll.Until(t, "the timer to expire", func() bool {
				w, _, err := invoke(t, r, id, get("/expired"))
				return err == nil && w.Body.String() == "expired"
			})
		})
	}
}

func TestPendingGoTimerIsReported(t *testing.T) {
	if runtime.Instrumented > 1 {
		t.Skip("each load takes seconds under the race detector, and the guest has one thread")
	}
	const warning = "use a cron trigger"
	r := open(t, runtime.Config{})
	for name, tt := range map[string]struct {
		spec    runtime.Spec
		warning string
	}{
		"ticker":             {runtime.Spec{Env: map[string]string{"TICK": "1h"}}, warning},
		"after a collection": {runtime.Spec{Env: map[string]string{"TICK": "1s", "DISCARD": "10"}}, warning},
		"without a snapshot": {runtime.Spec{Env: map[string]string{"TICK": "1h", "CLOCK": "init"}}, warning},
		"from a warm-up":     {runtime.Spec{Warm: []string{"/timer"}}, warning},
		"shared":             {runtime.Spec{Env: map[string]string{"TICK": "1h"}, Isolation: "shared"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			tt.spec.Wasm = testguest(t)
			expectResetFault(t, r, tt.spec, tt.warning)
		})
	}
}

func TestPendingJavaScriptTimerIsReportedUnlessItIsUnreferenced(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for timer, warning := range map[string]string{"setInterval(() => {}, 60_000)": "use a cron trigger", "setInterval(() => {}, 60_000).unref()": ""} {
		expectResetFault(t, r, javaScriptSpec(t, timer+"; export default () => new Response();", source.Options{}), warning)
	}
}

func TestPendingPythonTimersAreReportedUnlessOnlyPackagesNeedThem(t *testing.T) {
	const library = `
import asyncio, time
def sweep(): pass
def monitor(): time.sleep(3600)
async def expire(): await asyncio.sleep(3600)
`
	e, r := enginetest.Python(t), open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for startup, fault := range map[string]string{
		"threading.Timer(3600, print).start()":                                  "leaves a timer",
		"task = asyncio.create_task(asyncio.sleep(3600))":                       "leaves a timer",
		"task = asyncio.create_task(cache.expire())":                            "",
		"threading.Timer(3600, cache.sweep).start()":                            "",
		"threading.Thread(target=cache.monitor, daemon=True).start()":           "",
		"threading.Thread(target=lambda: cache.monitor(), daemon=True).start()": "leaves a timer",
		"task = asyncio.create_task(refresh())":                                 "leaves a timer",
		"task = asyncio.create_task(apscheduler.expire())":                      "leaves a timer",
		"pass": "",
	} {
		dir, script := t.TempDir(), `
import asyncio, threading
import apscheduler, cache
async def refresh():
    await cache.expire()
async def app(scope, receive, send):
    await receive()
    `+startup+`
    await asyncio.sleep(0)
    await send({'type': 'lifespan.startup.complete'})
    await receive()
`
		if err := os.CopyFS(dir, fstest.MapFS{
			"app.py":             {Data: []byte(script)},
			"lib/cache.py":       {Data: []byte(library)},
			"lib/apscheduler.py": {Data: []byte(library)},
		}); err != nil {
			t.Fatal(err)
		}
		p, err := source.Bundle(dir, "app.py", source.Options{})
		if err != nil {
			t.Fatal(err)
		}

		expectResetFault(t, r, runtime.Spec{Program: &runtime.Program{
			Engine:    e.Digest,
			Component: func(context.Context) ([]byte, error) { return e.Component() },
			Files:     engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), nil),
		}}, fault)
	}
}

func expectResetFault(t *testing.T, r *runtime.Runtime, spec runtime.Spec, fault string) {
	t.Helper()
	if err := r.Reload(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}
	if got := r.ResetFault("f"); !strings.Contains(got, fault) || (fault == "" && got != "") {
		t.Errorf("got the fault %q, want %q", got, fault)
	}
}
