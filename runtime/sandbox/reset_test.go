package sandbox_test

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/runtime/sandbox"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// The image has all kinds of block: the language engine's data, the program's changes, and zeros.
func TestRequestSeesThePreparedMemoryAfterAnotherOverwroteAllOfIt(t *testing.T) {
	const page = 64 << 10
	var m wasmtest.Module
	m.Memory(16, 0)
	m.Data(2*page, strings.Repeat("engine ", page/2))
	m.Func(":", 0)
	rewritten, err := wasmbin.Rewrite(m.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	mod, err := open(t, sandbox.Config{}).Load(t.Context(), rewritten, sandbox.Options{LanguageEngine: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer mod.Close()

	want := make([]byte, 17*page) // each request adds a page
	copy(want[2*page:], strings.Repeat("engine ", page/2))
	err = mod.Prepare(t.Context(), func(_ context.Context, i *sandbox.Instance) error {
		for _, at := range []uint32{3*page - 2, 12 * page} {
			i.Memory().WriteString(at, "program")
			copy(want[at:], "program")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	for request := range 3 {
		i, err := mod.Get()
		if err != nil {
			t.Fatal(err)
		}
		if err := i.Start(i.Begin(t.Context(), 0)); err != nil {
			t.Fatal(err)
		}
		i.Memory().Grow(1)
		memory, _ := i.Memory().Read(0, i.Memory().Size())
		if !bytes.Equal(memory, want) {
			t.Errorf("request %d: the memory differs from the prepared one", request)
		}
		copy(memory, bytes.Repeat([]byte{0xaa}, len(memory)))
		i.End(true)
	}
}
