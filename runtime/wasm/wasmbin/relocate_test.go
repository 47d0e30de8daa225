package wasmbin

import (
	"bytes"
	"testing"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// Relocating code to its own indices must change nothing. Relocating it to other indices and back must restore it.
func TestRenumberingIndicesInWasmCodeIsReversible(t *testing.T) {
	for _, b := range wasmtest.Bombs() {
		if b.Rule != "" {
			continue
		}
		wasm := b.Wasm(b.Sizes[0])
		c := moduleChecker{Reader: Reader{Data: wasm, Pos: 8, End: len(wasm)}}
		c.checkSections()
		w := rewriter{moduleChecker: c}
		w.locateSections()
		code := wasm[w.sectionBounds[SectionCode][0]:w.sectionBounds[SectionCode][1]]
		shifted := func(n, by int) (out []uint32) {
			for i := range n + 1000 {
				out = append(out, uint32(max(0, i+by)))
			}
			return out
		}
		to := func(by int) *Relocation {
			return &Relocation{
				Types: shifted(len(c.types), by), Funcs: shifted(len(c.funcTypeIndices), by), Tables: shifted(len(c.tables), by),
				Globals: shifted(len(c.globalIsMutable), by), DataIndexOffset: uint32(by), ElementIndexOffset: uint32(by),
			}
		}
		n := Reader{Data: code, End: len(code)}
		n.U32() // the number of functions
		count := code[:n.Pos]
		if got := append(bytes.Clone(count), to(0).AppendRelocatedCode(nil, code)...); !bytes.Equal(got, code) {
			t.Errorf("%s: the code changed by itself", b.Kind)
		}
		moved := append(bytes.Clone(count), to(300).AppendRelocatedCode(nil, code)...)
		if back := append(bytes.Clone(count), to(-300).AppendRelocatedCode(nil, moved)...); !bytes.Equal(back, code) {
			t.Errorf("%s: the code is not what it was", b.Kind)
		}
	}
}
