package runtime

import (
	"bytes"
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestCachedCodeIsUsableWithAndWithoutDirectJumps(t *testing.T) {
	var m wasmtest.Module
	m.Func("i:", 0, 0x02, 0x40, 0x20, 0, 0x0e, 1, 0, 0, 0x0b) // a br_table on the parameter

	var previous []byte
	for _, rewrite := range []func([]byte) (*wasmbin.Rewritten, error){wasmbin.Rewrite, wasmbin.RewriteWithoutDirectJumps} {
		compiled, err := rewrite(m.Bytes())
		if err != nil || bytes.Equal(compiled.Skeleton, previous) {
			t.Fatalf("want two different forms of the module; error: %v", err)
		}
		previous = compiled.Skeleton

		for _, marked := range []bool{false, true} {
			rec := compileRecord{Skeleton: digest.Sum(compiled.Skeleton), DirectJumps: marked}
			if loaded, err := rec.rewriteCoreModule(m.Bytes()); err != nil || !bytes.Equal(loaded.Skeleton, compiled.Skeleton) {
				t.Errorf("with DirectJumps = %v, the module differs from the compiled one; error: %v", marked, err)
			}
		}
	}
}
