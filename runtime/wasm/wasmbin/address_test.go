//go:build linux || darwin

package wasmbin_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/experimental"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// TestAccessesNear2GiBAnd4GiBStayInsideGuestMemory runs generated functions that access memory around 0, 2 GiB, 4 GiB and its end. Rewritten and
// compiled, each must have the same result, trap and effect on memory as the original has in the interpreter. SEED
// selects other functions.
//
// A stray access is a fatal error in Go, so the functions run in a child process.
func TestAccessesNear2GiBAnd4GiBStayInsideGuestMemory(t *testing.T) {
	const childEnv, marker = "PERIGEE_TEST_ADDRESS_CHILD", "running "
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatalf("SEED: %v", err)
	}
	if os.Getenv(childEnv) == "" {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestAccessesNear2GiBAnd4GiBStayInsideGuestMemory$")
		child.Env = append(os.Environ(), childEnv+"=1")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("SEED=%d: %v\n%.4000s", seed, err, out[max(0, bytes.LastIndex(out, []byte(marker))):])
		}
		return
	}

	const functions = 200
	rng := rand.New(rand.NewPCG(seed, 0))
	for _, pages := range []int{1, 1 << 15, 1<<15 + 1, 3 << 14, 1<<16 - 2, 1<<16 - 1} {
		g := newAccessGenerator(rng, pages)
		var code [functions][]byte
		for i := range code {
			code[i] = g.exportFunction(strconv.Itoa(i))
		}
		rewritten, err := wasmbin.Rewrite(g.module.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		interpret := sparseRunner(t, wazero.NewRuntimeConfigInterpreter(), g.module.Bytes(), g.boundaries())
		execute := sparseRunner(t, wazero.NewRuntimeConfig(), rewritten.Wasm, g.boundaries())
		traps := 0
		for i := range code {
			fmt.Printf("%sfunction %d with %d pages: %x\n", marker, i, pages, code[i])
			name, args := strconv.Itoa(i), []uint64{rng.Uint64(), rng.Uint64(), rng.Uint64()}
			want := interpret(name, args)
			if got := execute(name, args); got != want {
				t.Fatalf("compiled: %s\ninterpreted: %s", got, want)
			}
			if strings.Contains(want, "out of bounds") {
				traps++
			}
		}
		if traps < functions/50 || traps > functions*3/4 {
			t.Fatalf("the generator is one-sided: %d of %d functions trap", traps, functions)
		}
	}
}

// sparseRunner returns a function that calls an export in a new instance. It describes the trap, or else the result and
// the memory around the boundaries.
func sparseRunner(t *testing.T, config wazero.RuntimeConfig, wasm []byte, boundaries []int64) func(string, []uint64) string {
	r := meteredRuntime(t, config)
	compiled, err := r.CompileModule(t.Context(), wasm)
	if err != nil {
		t.Fatal(err)
	}
	return func(name string, args []uint64) string {
		memory := newGuardedMemory(t)
		defer memory.unmap()
		mod, err := r.InstantiateModule(experimental.WithMemoryAllocator(t.Context(), memory), compiled, wazero.NewModuleConfig().WithName(""))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = mod.Close(context.Background()) }()
		content := rand.NewChaCha8([32]byte{})
		for _, at := range boundaries {
			_, _ = content.Read(memory.around(at))
		}
		results, err := mod.ExportedFunction(name).Call(t.Context(), args...)
		if err != nil {
			trap, _, _ := strings.Cut(err.Error(), "\n")
			return trap
		}
		outcome := fmt.Sprintf("result %x, memory", results[0])
		for _, at := range boundaries {
			outcome += fmt.Sprintf(" %08x", crc32.ChecksumIEEE(memory.around(at)))
		}
		return outcome
	}
}

// guardedMemory is a linear memory of which only the touched pages exist. The 4 GiB before it and after it are
// inaccessible, so every stray access faults.
type guardedMemory struct {
	t       *testing.T
	mapping []byte
	bytes   []byte
}

const guardBytes = 1 << 32

func newGuardedMemory(t *testing.T) *guardedMemory {
	b, err := syscall.Mmap(-1, 0, 3*guardBytes, syscall.PROT_NONE, syscall.MAP_PRIVATE|syscall.MAP_ANON|syscall.MAP_NORESERVE)
	if err != nil {
		t.Fatal(err)
	}
	return &guardedMemory{t: t, mapping: b}
}

func (m *guardedMemory) Allocate(uint64, uint64) experimental.LinearMemory { return m }

func (m *guardedMemory) Reallocate(size uint64) []byte {
	if size > wasmbin.MaxMemoryBytes {
		return nil
	}
	m.bytes = m.mapping[guardBytes:][:size]
	if err := syscall.Mprotect(m.bytes, syscall.PROT_READ|syscall.PROT_WRITE); err != nil {
		m.t.Fatal(err)
	}
	return m.bytes
}

func (m *guardedMemory) Free() {}

func (m *guardedMemory) unmap() { _ = syscall.Munmap(m.mapping) }

// around returns the part of the memory that accesses near an address can reach.
func (m *guardedMemory) around(at int64) []byte {
	size := int64(len(m.bytes))
	return m.bytes[min(max(0, at-2*reach), size):min(at+2*reach, size)]
}
