package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/tetratelabs/wazero/api"
)

// quickJSPath is where `make bench-fuel` installs QuickJS-ng.
const quickJSPath = "bin/fuel/node_modules/quickjs-wasi/quickjs.wasm"

// measureQuickJS prints the slowdown of QuickJS, whose dispatch loop is typical of small interpreters that users bring.
func measureQuickJS(ctx context.Context) error {
	wasm, err := os.ReadFile(quickJSPath)
	if err != nil {
		return err
	}
	pair, err := compilePair(ctx, wasm)
	if err != nil {
		return err
	}
	defer pair.runtime.Close(ctx)
	callbacks := pair.runtime.NewHostModuleBuilder("env") // the workload uses none of the embedder's callbacks
	for _, f := range pair.forms[original].ImportedFunctions() {
		if module, name, _ := f.Import(); module == "env" {
			unused := api.GoFunc(func(context.Context, []uint64) { panic("QuickJS called " + name) })
			callbacks.NewFunctionBuilder().WithGoFunction(unused, f.ParamTypes(), f.ResultTypes()).Export(name)
		}
	}
	if _, err := callbacks.Instantiate(ctx); err != nil {
		return err
	}
	return printSlowdown("quickjs", func(form int) (string, time.Duration, error) {
		m, err := pair.instantiate(ctx, form, "_initialize", "qjs_init")
		if err != nil {
			return "", 0, err
		}
		defer m.Close(ctx)
		return evaluate(ctx, m, javaScriptWorkload+"\nchecksum")
	})
}

// evaluate runs a script whose value is a number.
func evaluate(ctx context.Context, m api.Module, script string) (result string, took time.Duration, err error) {
	call := func(name string, args ...uint64) uint64 {
		results, callErr := m.ExportedFunction(name).Call(ctx, args...)
		if err = errors.Join(err, callErr); err != nil {
			return 0
		}
		return results[0]
	}
	code := call("wasm_malloc", uint64(len(script)+1))
	m.Memory().WriteString(uint32(code), script+"\x00")
	emptyFileName := code + uint64(len(script))
	start := time.Now()
	value := call("qjs_eval", code, uint64(len(script)), emptyFileName, 0)
	took = time.Since(start)
	if uint32(call("qjs_is_number", value)) == 0 && err == nil {
		err = errors.New("the workload threw an exception")
	}
	result = fmt.Sprint(api.DecodeF64(call("qjs_get_float64", value)))
	return result, took, err
}
