package wasmbin_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// meteredRuntime returns a runtime whose guests get as much fuel and depth as they ask for.
func meteredRuntime(t *testing.T, config wazero.RuntimeConfig) wazero.Runtime {
	r := wazero.NewRuntimeWithConfig(t.Context(), config)
	t.Cleanup(func() { _ = r.Close(context.Background()) })
	more := api.GoFunc(func(_ context.Context, s []uint64) { s[0] += wasmbin.MaxDepth })
	i64 := []api.ValueType{api.ValueTypeI64}
	if _, err := r.NewHostModuleBuilder(wasmbin.HostModule).
		NewFunctionBuilder().WithGoFunction(more, i64, i64).Export(wasmbin.RefillFuelImport).
		NewFunctionBuilder().WithGoFunction(more, i64, i64).Export(wasmbin.GrowDepthImport).
		Instantiate(t.Context()); err != nil {
		t.Fatal(err)
	}
	return r
}

// TestArm64RemainderRewriteGivesSameResultsAsGo applies the arm64 rewrite on any machine. It covers functions with and
// without loops, which differ in their number of locals.
func TestArm64RemainderRewriteGivesSameResultsAsGo(t *testing.T) {
	r := meteredRuntime(t, wazero.NewRuntimeConfig())
	operations := []struct {
		name, sig string
		op        int
		want      func(x, y int64) int64
	}{
		{"i32.rem_s", "ii:i", 0x6f, func(x, y int64) int64 { return int64(int32(x) % int32(y)) }},
		{"i32.rem_u", "ii:i", 0x70, func(x, y int64) int64 { return int64(uint32(x) % uint32(y)) }},
		{"i64.rem_s", "II:I", 0x81, func(x, y int64) int64 { return x % y }},
		{"i64.rem_u", "II:I", 0x82, func(x, y int64) int64 { return int64(uint64(x) % uint64(y)) }},
	}
	var m Module
	for _, o := range operations {
		m.Export(o.name, 0, m.Func(o.sig, 0, 0x20, 0, 0x20, 1, o.op))
		m.Export(o.name+" after a loop", 0, m.Func(o.sig, 0, Loop(), 0x20, 0, 0x20, 1, o.op))
	}
	// The engine's bug appears when there are more live values than registers.
	const values = 40
	var fill, sum []byte
	for i := range values {
		fill = Cat(fill, 0x20, 0, Const(2*i+3), 0x6c, 0x21, i+1)
		sum = Cat(sum, 0x20, i+1, 0x20, (7*i+3)%values+1, 0x70)
	}
	m.Export("sum", 0, m.Func("i:i", values, fill, sum, sum, Repeat(2*values-1, 0x6a)))
	rewritten, err := wasmbin.RewriteForArch("arm64", m.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	guest, err := r.Instantiate(t.Context(), rewritten.Wasm)
	if err != nil {
		t.Fatal(err)
	}
	numbers := []int64{0, 1, -1, 2, 7, -7, 1000, math.MaxInt32, math.MinInt32, math.MaxInt64, math.MinInt64}
	for _, o := range operations {
		for _, name := range []string{o.name, o.name + " after a loop"} {
			for _, x := range numbers {
				for _, y := range numbers {
					if o.sig == "ii:i" {
						x, y = int64(int32(x)), int64(int32(y))
					}
					got, err := guest.ExportedFunction(name).Call(t.Context(), uint64(x), uint64(y))
					what := fmt.Sprintf("%s of %d and %d", name, x, y)
					if y == 0 {
						if err == nil || !strings.Contains(err.Error(), "divide by zero") {
							t.Errorf("%s: %v, %v, want a trap", what, got, err)
						}
					} else if want := o.want(x, y); err != nil || (got[0] != uint64(want) && (o.sig == "II:I" || uint32(got[0]) != uint32(want))) {
						t.Errorf("%s: %v, %v, want %d", what, got, err, want)
					}
				}
			}
		}
	}
	const x = 1_000_003
	want := uint32(0)
	for i := range uint32(values) {
		want += 2 * (x * (2*i + 3) % (x * (2*((7*i+3)%values) + 3)))
	}
	if got, err := guest.ExportedFunction("sum").Call(t.Context(), x); err != nil || uint32(got[0]) != want {
		t.Errorf("forty values and their remainders: %v, %v, want %d", got, err, want)
	}
}
