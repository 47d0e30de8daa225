package runtime_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tetratelabs/wazero"

	"github.com/perigee-edge/perigee/internal/test/need"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// fieldAccesses returns random loads and stores through locals 0 and 1. It mixes in everything that must keep the
// rewriter from merging their bounds checks: assignments, branches, calls, other traps and growing memory.
func fieldAccesses(rng *rand.Rand, grow int) (code []byte) {
	for range 2 + rng.IntN(8) {
		pointer, offset := rng.IntN(2), ULEB128(uint64(rng.IntN(24)))
		load := Cat([]int{0x28, 0x2c, 0x2f}[rng.IntN(3)], 0, offset)
		switch rng.IntN(14) {
		case 0:
			code = Cat(code, 0x20, pointer, Const(16), 0x6b, 0x21, pointer)
		case 1: // the base of the store is the value before the assignment
			code = Cat(code, 0x20, pointer, 0x20, pointer, Const(32), 0x6b, 0x22, pointer, 0x36, 0, offset)
		case 2:
			code = Cat(code, 0x20, 2, 0x20, pointer, Const(1), 0x71, 0x0d, 0, 0x1a)
		case 3:
			code = Cat(code, Const(1), 0x20, pointer, Const(2), 0x71, 0x6e, 0x1a)
		case 4:
			code = Cat(code, Const(1), 0x40, 0, 0x1a)
		case 5:
			code = Cat(code, Call(grow))
		case 6: // the local is the stored value, not the base
			code = Cat(code, Const(8), 0x20, pointer, 0x36, 0, offset)
		case 7:
			code = Cat(code, 0x20, 0, 0x20, 1, 0x20, 2, 0x1b, load, 0x1a)
		case 8:
			code = Cat(code, 0x02, 0x40, 0x20, pointer, Const(4), 0x71, 0x0d, 0, 0x20, pointer, load, 0x21, 2, 0x0b)
		case 9, 10:
			code = Cat(code, 0x20, pointer, Const64(-3), []int{0x37, 0x3c, 0x3e}[rng.IntN(3)], 0, offset)
		default:
			code = Cat(code, 0x20, pointer, load, 0x20, 2, 0x6a, 0x21, 2)
		}
	}
	return code
}

// TestMergingBoundsChecksDoesNotChangeResultsOrTraps runs programs whose pointers are near the end of memory, before and after
// rewriting. They must have the same results and the same traps.
func TestMergingBoundsChecksDoesNotChangeResultsOrTraps(t *testing.T) {
	need.LongOrRace(t)
	rng := rand.New(rand.NewPCG(5, 5))
	r := metering(t)
	merged, trapped, returned := 0, 0, 0
	for range 300 {
		var m Module
		m.Memory(1, 2)
		grow := m.Func(":", 0, Const(1), 0x40, 0, 0x1a)
		m.Export("f", 0, m.Func("ii:i", 1, fieldAccesses(rng, grow), 0x20, 2))
		forms := [2][]byte{m.Bytes(), rewrite(t, m.Bytes()).Wasm}
		if bytes.Contains(forms[1], []byte{0x2d, 0}) {
			merged++
		}
		var compiled [2]wazero.CompiledModule
		for i, wasm := range forms {
			var err error
			if compiled[i], err = r.CompileModule(t.Context(), wasm); err != nil {
				t.Fatalf("%v\n% x", err, wasm)
			}
		}
		for range 8 {
			args := []uint64{uint64(1<<16 - rng.IntN(40)), uint64(1<<16 - rng.IntN(40))}
			var results [2]string
			for i, code := range compiled {
				mod, err := r.InstantiateModule(t.Context(), code, wazero.NewModuleConfig().WithName(""))
				if err != nil {
					t.Fatal(err)
				}
				if got, err := mod.ExportedFunction("f").Call(t.Context(), args...); err != nil {
					results[i], _, _ = strings.Cut(err.Error(), "\n")
					trapped++
				} else {
					end, _ := mod.Memory().Read(1<<16-512, 512)
					results[i] = fmt.Sprint(got, crc(end))
					returned++
				}
				_ = mod.Close(t.Context())
			}
			if results[0] != results[1] {
				t.Fatalf("arguments %v: the original gave %s, but the rewritten module gave %s\n% x", args, results[0], results[1], forms[0])
			}
		}
	}
	if merged < 25 || trapped < 500 || returned < 500 {
		t.Errorf("the generator is one-sided: %d programs with merged checks, %d traps, %d results", merged, trapped, returned)
	}
}
