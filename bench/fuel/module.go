package main

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// fuelPerRefill is the amount of fuel per refill, as in package sandbox.
const fuelPerRefill = 250_000

// modulePair holds the original and the instrumented form of a module, compiled by plain wazero.
type modulePair struct {
	runtime wazero.Runtime
	forms   [2]wazero.CompiledModule
	image   []wasmbin.MemoryChunk // the data segments that the rewriter removed from the instrumented form
}

// compilePair compiles both forms of a module. The code is cached next to the executable, because an engine takes a
// minute to compile.
func compilePair(ctx context.Context, wasm []byte) (*modulePair, error) {
	rewritten, err := wasmbin.Rewrite(wasm)
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cache, err := wazero.NewCompilationCacheWithDir(filepath.Join(filepath.Dir(self), "fuel-code"))
	if err != nil {
		return nil, err
	}
	config := wazero.NewRuntimeConfig().WithCoreFeatures(api.CoreFeaturesV2).WithDebugInfoEnabled(false).WithCompilationCache(cache)
	p := &modulePair{runtime: wazero.NewRuntimeWithConfig(ctx, config), image: rewritten.Image}
	for form, b := range [][]byte{exportStartFunction(wasm), rewritten.Wasm} {
		if p.forms[form], err = p.runtime.CompileModule(ctx, b); err != nil {
			return nil, err
		}
	}
	_, err = wasi_snapshot_preview1.Instantiate(ctx, p.runtime)
	return p, errors.Join(err, registerMeteringImports(ctx, p.runtime))
}

// exportStartFunction replaces a module's start section with an export, as the rewriter does. A component's start
// function calls imports that need the instance, so it cannot run during instantiation.
func exportStartFunction(wasm []byte) []byte {
	const exportSection, startSection = 7, 8
	out := slices.Clone(wasm[:8])
	var exports []byte // the content of the export section, which directly precedes the start section
	var exportsAt int
	for rest := wasm[8:]; len(rest) > 0; {
		size, n := binary.Uvarint(rest[1:])
		section, content := rest[:1+n+int(size)], rest[1+n:][:size]
		rest = rest[len(section):]
		switch section[0] {
		case exportSection:
			exports, exportsAt = content, len(out)
		case startSection:
			count, n := binary.Uvarint(exports)
			exports = slices.Concat(binary.AppendUvarint(nil, count+1), exports[n:], []byte{byte(len(wasmbin.StartExport))}, []byte(wasmbin.StartExport), []byte{0}, content)
			out, section = out[:exportsAt], append(binary.AppendUvarint([]byte{exportSection}, uint64(len(exports))), exports...)
		}
		out = append(out, section...)
	}
	return out
}

// instantiate returns a new instance of one form, after calling those of the named exports that it has.
func (p *modulePair) instantiate(ctx context.Context, form int, exports ...string) (api.Module, error) {
	m, err := p.runtime.InstantiateModule(ctx, p.forms[form], wazero.NewModuleConfig().WithName("").WithStartFunctions())
	if err != nil {
		return nil, err
	}
	if form == instrumented {
		for _, c := range p.image {
			m.Memory().Write(c.Offset, c.Bytes)
		}
	}
	for _, name := range exports {
		if f := m.ExportedFunction(name); f != nil {
			if _, err := f.Call(ctx); err != nil {
				return nil, err
			}
		}
	}
	return m, nil
}

// registerMeteringImports registers the imports of instrumented guests, with unlimited fuel and call depth.
func registerMeteringImports(ctx context.Context, r wazero.Runtime) error {
	i64 := []api.ValueType{api.ValueTypeI64}
	b := r.NewHostModuleBuilder(wasmbin.HostModule)
	b.NewFunctionBuilder().WithGoFunction(api.GoFunc(func(_ context.Context, s []uint64) { s[0] = fuelPerRefill }), i64, i64).Export(wasmbin.RefillFuelImport)
	b.NewFunctionBuilder().WithGoFunction(api.GoFunc(func(_ context.Context, s []uint64) { s[0] += wasmbin.MaxDepth }), i64, i64).Export(wasmbin.GrowDepthImport)
	_, err := b.Instantiate(ctx)
	return err
}
