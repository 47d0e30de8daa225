package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing/fstest"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
	"github.com/perigee-edge/perigee/runtime/wasm/component"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// interpreterRounds is the number of runs of each interpreter, with and without metering.
const interpreterRounds = 15

// Each workload does the work of a typical request handler many times, and leaves its result in the variable checksum.
var (
	//go:embed testdata/workload.js
	javaScriptWorkload string
	//go:embed testdata/workload.py
	pythonWorkload string
)

func measureSpiderMonkey(ctx context.Context) error {
	return measureEngine(ctx, "spidermonkey", engine.JavaScript, wasihttp.Config{
		Input: "--legacy-script /app/source.js",
		Files: fstest.MapFS{"app/source.js": {Data: []byte(javaScriptWorkload + "\nconsole.log(checksum)")}},
	})
}

func measureCPython(ctx context.Context) error {
	return measureEngine(ctx, "cpython", engine.EmbeddedPython, wasihttp.Config{
		Files: fstest.MapFS{"app/runtime.py": {Data: []byte(pythonWorkload + "\nprint(checksum, flush=True)")}},
	})
}

// measureEngine prints the slowdown of a built-in engine, which runs the workload as its program's top-level code.
func measureEngine(ctx context.Context, name string, e *engine.Engine, config wasihttp.Config) error {
	wasm, err := e.Component()
	if err != nil {
		return err
	}
	linked, err := component.Link(wasm, wasihttp.Provided)
	if err != nil {
		return err
	}
	pair, err := compilePair(ctx, linked.Module)
	if err != nil {
		return err
	}
	defer pair.runtime.Close(ctx)
	if err := wasihttp.Instantiate(ctx, pair.runtime); err != nil {
		return err
	}
	return printSlowdown(name, func(form int) (string, time.Duration, error) {
		m, err := pair.instantiate(ctx, form)
		if err != nil {
			return "", 0, err
		}
		defer m.Close(ctx)
		var output strings.Builder
		x := newExchange(&output)
		config.Function = m.ExportedFunction
		call := wasihttp.NewCall(x, config)
		defer call.Close()
		if f := m.ExportedFunction(wasmbin.StartExport); f != nil {
			if _, err := f.Call(call.Context(ctx)); err != nil {
				return "", 0, err
			}
		}
		start := time.Now()
		_, err = m.ExportedFunction(component.InitializeExport).Call(call.Context(ctx))
		took := time.Since(start)
		x.Log.Close()
		if err != nil || output.Len() == 0 {
			return "", 0, fmt.Errorf("the workload printed %q and ended with %v", &output, errors.Join(x.Err(), err))
		}
		return output.String(), took, nil
	})
}

// newExchange returns an exchange without a client, whose guest prints to output.
func newExchange(output *strings.Builder) *abi.Exchange {
	limits := abi.Limits{Response: 1 << 20, Buffer: 1 << 20, Headers: 100, HeaderBytes: 10_000}
	x := &abi.Exchange{
		Request: httptest.NewRequest(http.MethodGet, "/", nil),
		Answer:  abi.NewAnswer(httptest.NewRecorder(), http.MethodGet, limits),
		Log:     abi.NewLog(slog.New(slog.DiscardHandler), abi.NewLogRate(), new(atomic.Int64)),
		Await:   func(f func()) { f() },
		Limits:  limits,
	}
	x.Log.Tag("", func(l abi.Line) { output.WriteString(l.Text) })
	return x
}

func printSlowdown(name string, run func(form int) (string, time.Duration, error)) error {
	ratio, err := slowdown(interpreterRounds, run)
	if err == nil {
		fmt.Printf("fuel_overhead_%s %.3f\n", name, ratio)
	}
	return err
}
