package sandbox_test

import (
	"math"
	"testing"

	"github.com/perigee-edge/perigee/runtime/sandbox"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// TestGuestMemoryGrowsToOnePageBelow4GiBAndNoFurther grows a memory as far as possible, and then uses its last byte. The pages stay
// untouched, so they cost nothing.
func TestGuestMemoryGrowsToOnePageBelow4GiBAndNoFurther(t *testing.T) {
	const pages = 1<<16 - 1
	var m Module
	m.Memory(1, 0)
	nothing := m.Func(":", 0)
	grow := Cat(0x20, 0, 0x40, 0)
	m.Export("grow", 0, m.Func("i:i", 0, grow))
	m.Export("last byte", 0, m.Func("i:i", 1, grow, 0x1a, Const(1), 0x40, 0, 0x1a,
		Const(pages<<16-1-1<<32), 0x22, 1, Const(42), 0x3a, 0, 0, Call(nothing), 0x20, 1, 0x2d, 0, 0))
	mod := load(t, open(t, sandbox.Config{Memory: 16 << 30}), &m, sandbox.Options{Memory: 4 << 30, Isolation: sandbox.Fresh})
	if got, _, err := run(t.Context(), mod, 0, "grow", pages); err != nil || uint32(got) != math.MaxUint32 {
		t.Errorf("growing to 4 GiB returned %d, %v; want -1", int32(got), err)
	}
	if got, _, err := run(t.Context(), mod, 0, "last byte", pages-1); err != nil || uint32(got) != 42 {
		t.Errorf("the last byte is %d, %v; want 42", got, err)
	}
}
