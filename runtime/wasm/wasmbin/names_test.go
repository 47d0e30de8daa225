package wasmbin_test

import (
	"bytes"
	"testing"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func FuzzFunctionNames(f *testing.F) {
	var m wasmtest.Module
	m.NameFunc(m.Func(":", 0), "first")
	for module := m.Bytes(); len(module) > 0; module = module[:len(module)-1] {
		f.Add(module)
	}
	f.Fuzz(func(t *testing.T, module []byte) {
		for _, name := range wasmbin.FunctionNames(module) {
			if !bytes.Contains(module, []byte(name)) {
				t.Errorf("the name %q is not in the module", name)
			}
		}
	})
}
