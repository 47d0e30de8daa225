package wasmbin_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// moduleWithManyGlobals has 40 globals. The first five can change, each in another way, and "sum" adds up all of them.
func moduleWithManyGlobals(variable, constant int) []byte {
	var m Module
	m.Global(variable)
	for i := 1; i < 39; i++ {
		m.Global(-1000 * i)
	}
	m.Global(constant)
	set := func(global int) int { return m.Func(":", 0, Const(global+7), 0x24, global) }
	m.Table(1, 1)
	direct, inTable, called, start := set(0), set(1), set(2), set(3)
	m.Export("global", 3, 4)
	set(5) // unreachable
	m.Start(start)
	m.Export("set", 0, direct)
	m.Export("call", 0, m.Func(":", 0, Call(m.Func(":", 0, Call(called))), Const(0), 0x11, m.Type(":"), 0))
	sum := Const(0)
	for i := range 40 {
		sum = Cat(sum, Const(3), 0x6c, 0x23, i, 0x6a)
	}
	m.Export("sum", 0, m.Func(":i", 0, sum))
	b := m.Bytes()
	startSection := Section(8, start)
	return bytes.Replace(b, startSection, Cat(startSection, Section(9, 1, 0, Const(0), 0x0b, 1, inTable)), 1)
}

func TestFoldingGlobalsPreservesResults(t *testing.T) {
	original := moduleWithManyGlobals(1, 2)
	folded, err := wasmbin.RewriteLinked(original)
	if err != nil {
		t.Fatal(err)
	}
	if len(folded.State) != 6 {
		t.Errorf("the mutable globals are %v, want the first five and the depth counter", folded.State)
	}
	r := meteredRuntime(t, wazero.NewRuntimeConfig())
	run := func(wasm []byte, initialize func(api.Module), exports ...string) uint32 {
		guest, err := r.InstantiateWithConfig(t.Context(), wasm, wazero.NewModuleConfig().WithName(""))
		if err != nil {
			t.Fatal(err)
		}
		initialize(guest)
		guest.ExportedGlobal("global").(api.MutableGlobal).Set(99)
		var results []uint64
		for _, name := range exports {
			if results, err = guest.ExportedFunction(name).Call(t.Context()); err != nil {
				t.Fatal(name, err)
			}
		}
		return uint32(results[0])
	}
	want := run(original, func(api.Module) {}, "set", "call", "sum")
	got := run(folded.Wasm, func(guest api.Module) {
		for i, name := range folded.State {
			guest.ExportedGlobal(name).(api.MutableGlobal).Set(folded.Initial[i])
		}
	}, wasmbin.StartExport, "set", "call", "sum")
	if got != want {
		t.Errorf("the sum is %d, want %d", got, want)
	}
}

func TestProgramsShareCodeOnlyIfTheirFoldedGlobalsAreEqual(t *testing.T) {
	engine, err := wasmbin.RewriteLinked(moduleWithManyGlobals(1, 2))
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		variable, constant int
		shared             bool
	}{{1, 2, true}, {5, 2, true}, {1, 3, false}} {
		b := moduleWithManyGlobals(tt.variable, tt.constant)
		whole, err := wasmbin.RewriteLinked(b)
		if err != nil {
			t.Fatal(err)
		}
		outline, err := wasmbin.RewriteOutline(b)
		if err != nil {
			t.Fatal(err)
		}
		got := engine.WithDataFrom(outline)
		if (got != nil) != tt.shared || bytes.Equal(whole.Skeleton, engine.Skeleton) != tt.shared {
			t.Errorf("%+v: combined with the engine's code: %t", tt, got != nil)
		} else if got != nil && !slices.Equal(got.Initial, whole.Initial) {
			t.Errorf("%+v: the globals start as %v, want %v", tt, got.Initial, whole.Initial)
		}
	}
}
