package sandbox

import (
	"bytes"
	"context"
	"testing"
	"unsafe"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// preparedModule returns a module whose image is 1 MiB of sevens followed by 1 MiB of zeroes.
func preparedModule(t *testing.T) *Module {
	t.Helper()
	e, err := New(t.Context(), Config{Memory: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close(context.Background()) })
	if e.dirtyPages == nil {
		t.Skip("needs kernel support: dirty page tracking")
	}
	var m wasmtest.Module
	m.Memory(32, 0)
	m.Data(0, string(bytes.Repeat([]byte{7}, 1<<20)))
	m.Export("f", 0, m.Func(":", 0))
	w, err := wasmbin.Rewrite(m.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	mod, err := e.Load(t.Context(), w, Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(mod.Close)
	if err := mod.Prepare(t.Context(), func(context.Context, *Instance) error { return nil }); err != nil {
		t.Fatal(err)
	}
	return mod
}

func startInstance(t *testing.T, mod *Module) *Instance {
	t.Helper()
	i, err := mod.Get()
	if err == nil {
		err = i.Start(i.Begin(t.Context(), 0))
	}
	if err != nil {
		t.Fatal(err)
	}
	return i
}

// TestMemoryWrittenByOneLargeRequestIsEventuallyFreed checks that the pages that one request wrote are not restored forever, and that
// every request sees the image, before and after they are released.
func TestMemoryWrittenByOneLargeRequestIsEventuallyFreed(t *testing.T) {
	mod := preparedModule(t)
	image := append(bytes.Repeat([]byte{7}, 1<<20), make([]byte, 1<<20)...)
	var dirty int64
	for request := range resetsPerRelease + 2 {
		i := startInstance(t, mod)
		if request > 0 && !i.Used() {
			t.Fatalf("request %d got a new instance", request)
		}
		memory, _ := i.Memory().Read(0, i.Memory().Size())
		if memory[5] != 7 || memory[len(memory)-1] != 0 || ((request == 1 || request > resetsPerRelease) && !bytes.Equal(memory, image)) {
			t.Fatalf("request %d sees the writes of an earlier one", request)
		}
		if memory[5], memory[len(memory)-1] = 1, 1; request == 0 {
			copy(memory, bytes.Repeat([]byte{9}, len(memory)))
		}
		if request == resetsPerRelease {
			start := uint64(uintptr(unsafe.Pointer(&memory[0])))
			if err := mod.engine.dirtyPages.forEachDirtyRange(start, int64(len(memory)), func(from, to int64) { dirty += to - from }); err != nil {
				t.Fatal(err)
			}
		}
		i.End(true)
	}
	if want := 2 * mod.engine.dirtyPages.pageSize; dirty != want {
		t.Errorf("%d bytes are private after the release, want %d", dirty, want)
	}
}

// TestMachineCodeIsReadableFromWazeroInternals fails if a new wazero release renames the fields that machineCode reads.
func TestMachineCodeIsReadableFromWazeroInternals(t *testing.T) {
	i := startInstance(t, preparedModule(t))
	defer i.End(true)
	if len(machineCode(i.Function("f"))) == 0 {
		t.Error("the module's machine code was not found")
	}
}
