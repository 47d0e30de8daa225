package sandbox

import (
	"bytes"
	"context"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// tableModule exports "set", which sets a global, and "call", which calls an element of its second table. Element 0 is null, element 1
// has the wrong type, and element 2 is an import that returns 7. Each further element n returns the global plus n.
func tableModule(elements int) []byte {
	var m wasmtest.Module
	imported := m.Import("test", "seven", ":i")
	m.Memory(1, 0)
	m.Table(1, 0) // a linked component has several tables
	m.Table(elements, 0)
	global, start := m.Global(0), m.Func(":", 0)
	m.Start(start)
	m.Export("set", 0, m.Func("i:", 0, 0x20, 0, 0x24, global))
	m.Export("call", 0, m.Func("i:i", 0, 0x20, 0, 0x11, m.Type(":i"), 1))
	functions := [][]byte{{byte(start)}, {byte(imported)}}
	for n := 3; n < elements; n++ {
		functions = append(functions, wasmtest.ULEB128(uint64(m.Func(":i", 0, 0x23, global, wasmtest.Const(n), 0x6a))))
	}
	before := wasmtest.Section(8, start)
	return bytes.Replace(m.Bytes(), before, wasmtest.Cat(before, wasmtest.Section(9, 1, 2, 1, wasmtest.Const(1), 0x0b, 0, wasmtest.Vec(functions...))), 1)
}

func TestCopiedTableCallsTheFunctionsOfItsOwnInstance(t *testing.T) {
	t.Parallel()
	const elements = 2 * minCopiedElements
	w, err := wasmbin.Rewrite(tableModule(elements))
	if err != nil {
		t.Fatal(err)
	}
	e, err := New(t.Context(), Config{Memory: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close(context.Background())
	host := e.wasm.NewHostModuleBuilder("test").NewFunctionBuilder().WithFunc(func() uint32 { return 7 }).Export("seven")
	if _, err := host.Instantiate(t.Context()); err != nil {
		t.Fatal(err)
	}
	m, err := e.Load(t.Context(), w, Options{Isolation: Fresh})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	instances := make([]*Instance, 4)
	var starts sync.WaitGroup
	for n := range instances {
		if instances[n], err = m.New(); err != nil {
			t.Fatal(err)
		}
		starts.Go(func() {
			if err := instances[n].Start(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	starts.Wait()
	copies := 0
	for n, i := range instances {
		runtime.GC() // the copies must not depend on instances that have ended
		ctx, global := i.Begin(t.Context(), 0), uint64(1000*n)
		if _, err := i.Function("set").Call(ctx, global); err != nil {
			t.Fatal(err)
		}
		for element := uint64(2); element < elements; element++ {
			want := global + element
			if element == 2 {
				want = 7
			}
			if got, err := i.Function("call").Call(ctx, element); err != nil || got[0] != want {
				t.Fatalf("element %d of instance %d returned %v, %v; want %d", element, n, got, err, want)
			}
		}
		for element, want := range map[uint64]string{0: "invalid table access", 1: "type mismatch", elements: "invalid table access"} {
			if _, err := i.Function("call").Call(ctx, element); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("element %d of instance %d: got %v, want %q", element, n, err, want)
			}
		}
		if i.tableEntries != nil {
			copies++
		}
		i.End(false)
		instances[n] = nil
	}
	if want := len(instances) - 1; copies != want {
		t.Errorf("%d tables were copied, want %d: check whether wazero's fields have changed", copies, want)
	}
}
