package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/runtime/sandbox"
)

// engine runs one guest in a WebAssembly engine.
type engine interface {
	// request handles a request in a clean instance, unless the engine shares one instance.
	request(in []byte) ([]byte, error)
	close()
}

// engineVariant is an engine in a particular configuration.
type engineVariant struct {
	name   string
	engine engine
	p50    time.Duration
}

// benchmarkGuests lists the engine-independent guests, each with a sample request.
var benchmarkGuests = []struct {
	name, pkg string
	request   string
	rounds    int // rounds per engine
	turn      int // requests per round
}{
	{"small", "./guests/small", "the quick brown fox jumps over the extraordinarily lazy dog and runs on through the wide green fields", 20, 40},
	{"big", "./guests/big", `{"Method":"POST","URL":"http://example.com/path?q=1","Header":{"Accept":["text/html"],"User-Agent":["bench"]},"Body":"hello"}`, 8, 12},
}

// measureIsolation prints each engine's request time for each guest, and the ratios between engines.
func measureIsolation(ctx context.Context, out io.Writer) error {
	for _, guest := range benchmarkGuests {
		wasm, err := buildGo(guest.pkg)
		if err != nil {
			return err
		}
		forms, err := openVariants(ctx, wasm, guest.name == "small")
		if err == nil {
			err = measureVariants(forms, []byte(guest.request), guest.rounds, guest.turn)
		}
		for _, f := range forms {
			f.engine.close()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", guest.name, err)
		}
		printIsolationResults(out, guest.name, forms)
	}
	return nil
}

// openVariants loads a guest in every engine configuration. On error, it also returns those already loaded.
func openVariants(ctx context.Context, wasm []byte, preinit bool) (variants []*engineVariant, err error) {
	add := func(name string, make func() (engine, error)) {
		if err != nil {
			return
		}
		var e engine
		if e, err = make(); err != nil {
			err = fmt.Errorf("%s: %w", name, err)
			return
		}
		variants = append(variants, &engineVariant{name: name, engine: e})
	}
	add("isolated", func() (engine, error) { return newPerigeeEngine(ctx, wasm, sandbox.Request, true) })
	add("image", func() (engine, error) { return newPerigeeEngine(ctx, wasm, sandbox.Request, false) })
	add("shared", func() (engine, error) { return newPerigeeEngine(ctx, wasm, sandbox.Shared, true) })
	add("wazero_fresh", func() (engine, error) { return newPlainWazero(ctx, wasm, false) })
	add("wazero_call", func() (engine, error) { return newPlainWazero(ctx, wasm, true) })
	add("wasmtime_fresh", func() (engine, error) { return newWasmtime(wasm, true, 0) })
	add("wasmtime_fresh_pool", func() (engine, error) { return newWasmtime(wasm, true, 1) })
	if !preinit {
		return variants, err
	}
	ready, problem := preInitialise(wasm)
	if problem != nil {
		return variants, problem
	}
	add("wasmtime_preinit", func() (engine, error) { return newWasmtime(ready, false, 0) })
	add("wasmtime_preinit_pool", func() (engine, error) { return newWasmtime(ready, false, 1) })
	add("wasmtime_preinit_resident", func() (engine, error) { return newWasmtime(ready, false, wasmtimePoolKeepResidentBytes) })
	return variants, err
}

// wasmtimePoolKeepResidentBytes is the amount of instance memory that wasmtime's pool zeroes instead of releasing.
const wasmtimePoolKeepResidentBytes = 256 << 10

// measureVariants measures the median request time of each configuration. It alternates between them in batches, because
// alternating single requests would mostly measure CPU cache misses.
func measureVariants(variants []*engineVariant, request []byte, rounds, requestsPerRound int) error {
	took := make([][]time.Duration, len(variants))
	var want []byte
	for round := range rounds {
		for k := range variants {
			i := (round + k) % len(variants)
			for range requestsPerRound {
				start := time.Now()
				got, err := variants[i].engine.request(request)
				elapsed := time.Since(start)
				if err != nil {
					return fmt.Errorf("%s: %w", variants[i].name, err)
				}
				if want == nil {
					want = got
				}
				if len(got) == 0 || !bytes.Equal(got, want) {
					return fmt.Errorf("%s responded with %.100q, but the other engines with %.100q", variants[i].name, got, want)
				}
				took[i] = append(took[i], elapsed)
			}
		}
	}
	for i, f := range variants {
		slices.Sort(took[i])
		f.p50 = took[i][len(took[i])/2]
	}
	return nil
}

// printIsolationResults prints all medians, and the ratios that have a target in bench/README.md.
func printIsolationResults(out io.Writer, guest string, variants []*engineVariant) {
	us := func(names ...string) float64 { // the fastest of the named configurations
		best := math.Inf(1)
		for _, f := range variants {
			if slices.Contains(names, f.name) {
				best = min(best, float64(f.p50.Nanoseconds())/1e3)
			}
		}
		return best
	}
	for _, f := range variants {
		fmt.Fprintf(out, "%s_%s_p50_us %.2f\n", guest, f.name, us(f.name))
	}
	isolated, fresh := us("isolated"), us("wasmtime_fresh", "wasmtime_fresh_pool")
	if guest != "small" {
		fmt.Fprintf(out, "isolated_%s_vs_wasmtime_fresh %.4f\n", guest, isolated/fresh)
		return
	}
	fmt.Fprintf(out, "isolated_vs_wasmtime_fresh %.4f\n", isolated/fresh)
	fmt.Fprintf(out, "isolated_vs_wasmtime_preinit %.4f\n", isolated/us("wasmtime_preinit", "wasmtime_preinit_pool", "wasmtime_preinit_resident"))
	fmt.Fprintf(out, "isolated_vs_wazero_fresh %.4f\n", isolated/us("wazero_fresh"))
	fmt.Fprintf(out, "isolated_vs_shared %.3f\n", isolated/us("shared"))
	fmt.Fprintf(out, "shared_vs_wazero_call %.3f\n", us("shared")/us("wazero_call"))
}

// measureInstantiation prints the time to create an instance of examples/hello from its snapshot.
func measureInstantiation(ctx context.Context, out io.Writer) error {
	wasm, err := buildGo("../examples/hello")
	if err != nil {
		return err
	}
	p, err := newPerigeeEngine(ctx, wasm, sandbox.Request, false)
	if err != nil {
		return err
	}
	defer p.close()
	var took []time.Duration
	for range 200 {
		start := time.Now()
		if err := p.instantiate(); err != nil {
			return err
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	fmt.Fprintf(out, "fresh_from_image_ms %.4f\n", float64(took[len(took)/2].Nanoseconds())/1e6)
	return nil
}
