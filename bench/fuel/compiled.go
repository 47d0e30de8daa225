package main

import (
	"context"
	_ "embed"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/bench/serve"
)

// compiledRounds is the number of runs of each compiled program, with and without metering.
const compiledRounds = 41

//go:embed testdata/fuel-c.wasm
var cWasm []byte

// workload is a function that both the Go guest and the C guest export.
type workload struct {
	name        string
	size        uint64 // the initial input, which is raised until a run takes a few milliseconds
	exponential bool   // the size is the depth of a recursion
}

var workloads = []workload{{"fib", 22, true}, {"empty", 1 << 20, false}, {"update", 1 << 18, false}, {"sha256", 16, false}, {"json", 32, false}, {"matrix", 4, false}}

// measureCompiledPrograms prints the slowdown of each workload in Go and in C.
func measureCompiledPrograms(ctx context.Context) error {
	goWasm, err := buildGoGuest(ctx)
	if err != nil {
		return err
	}
	product, worst := 1.0, 0.0
	for _, guest := range []struct {
		language string
		wasm     []byte
	}{{"go", goWasm}, {"c", cWasm}} {
		pair, err := compilePair(ctx, guest.wasm)
		if err != nil {
			return err
		}
		defer pair.runtime.Close(ctx)
		var instances [2]api.Module
		for form := range instances {
			if instances[form], err = pair.instantiate(ctx, form, "_initialize"); err != nil {
				return err
			}
		}
		for _, w := range workloads {
			ratio, err := w.slowdown(ctx, instances)
			if err != nil {
				return fmt.Errorf("%s in %s: %w", w.name, guest.language, err)
			}
			fmt.Printf("fuel_overhead_%s_%s %.3f\n", w.name, guest.language, ratio)
			product, worst = product*ratio, max(worst, ratio)
		}
	}
	fmt.Printf("fuel_overhead_geomean %.3f\n", math.Pow(product, 1/float64(2*len(workloads))))
	fmt.Printf("fuel_overhead_worst %.3f\n", worst)
	return nil
}

func buildGoGuest(ctx context.Context) ([]byte, error) {
	dir, err := os.MkdirTemp("", "perigee-fuel-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	name := filepath.Join(dir, "fuel.wasm")
	build := exec.CommandContext(ctx, "go", "build", "-buildmode=c-shared", "-ldflags=-s -w", "-o", name, ".")
	build.Dir, build.Env = "bench/guests/fuel", append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0")
	if err := serve.Run(build); err != nil {
		return nil, err
	}
	return os.ReadFile(name)
}

func (w workload) slowdown(ctx context.Context, instances [2]api.Module) (float64, error) {
	functions := [2]api.Function{instances[original].ExportedFunction(w.name), instances[instrumented].ExportedFunction(w.name)}
	run := func(form int) (string, time.Duration, error) {
		start := time.Now()
		result, err := functions[form].Call(ctx, w.size)
		took := time.Since(start)
		return fmt.Sprint(result), took, err
	}
	for {
		_, took, err := run(original)
		if err != nil {
			return 0, err
		}
		if _, _, err := run(instrumented); err != nil { // keeps the state of both instances equal
			return 0, err
		}
		switch {
		case took > 2*time.Millisecond:
			return slowdown(compiledRounds, run)
		case w.exponential:
			w.size++
		default:
			w.size *= 2
		}
	}
}
