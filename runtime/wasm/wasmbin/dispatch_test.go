package wasmbin_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"testing"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// jumpingModule exports a function f(pc) with a dispatch loop, which jumps at random and returns a hash of its path.
// selector is the code that pushes the operand of the br_table.
func jumpingModule(seed uint64, selector []byte) []byte {
	const blocks, entries, maxSteps = 6, 9, 200
	const pc, hash, steps, unused = 0, 1, 2, 3
	random := rand.New(rand.NewPCG(seed, 1))

	// The label blocks+1 leaves the loop.
	code := Cat(Repeat(blocks, 0x02, 0x40), selector, 0x0e, entries)
	for range entries + 1 {
		code = Cat(code, []int{0, 1, 2, 3, 4, 5, blocks + 1}[random.IntN(blocks+1)])
	}

	for loop := blocks - 1; loop >= 0; loop-- {
		countStep := Cat(0x20, steps, Const(1), 0x6a, 0x22, steps, Const(maxSteps), 0x4b, 0x0d, loop+1)
		updateHash := Cat(0x20, hash, Const(31), 0x6c, Const(random.IntN(1000)), 0x6a, 0x21, hash)
		condition := Cat(0x20, hash, Const(4<<random.IntN(4)), 0x71)
		target := Const(random.IntN(entries+3) - 1)
		jumps := [][]byte{
			Cat(target, 0x21, pc, Br(loop)),
			Cat(condition, 0x04, 0x40, target, 0x21, pc, Br(loop+1), 0x0b), // in an if
			Loop(target, 0x21, pc, Br(loop+1)),

			// These only resemble jumps.
			Cat(condition, target, 0x21, pc, 0x0d, loop),
			Cat(target, 0x21, unused, Br(loop)),
			Cat(target, 0x21, pc, Br(random.IntN(loop+2))),
			Cat(0x20, hash, Const(7), 0x71, 0x21, pc, Br(loop)),
		}
		code = Cat(code, 0x0b, countStep, updateHash, jumps[random.IntN(len(jumps))])
	}

	var m Module
	m.Export("f", 0, m.Func("i:i", 3, 0x02, 0x40, Loop(code), 0x0b, 0x20, hash))
	return m.Bytes()
}

func TestDirectJumpsPreserveResultsAndFuel(t *testing.T) {
	const fuel = 1 << 20
	ctx := t.Context()
	engine := wazero.NewRuntime(ctx)
	defer engine.Close(ctx)

	host := engine.NewHostModuleBuilder(wasmbin.HostModule)
	for _, name := range []string{wasmbin.RefillFuelImport, wasmbin.GrowDepthImport} {
		host.NewFunctionBuilder().WithFunc(func(context.Context, int64) int64 { panic("the function does not end") }).Export(name)
	}
	if _, err := host.Instantiate(ctx); err != nil {
		t.Fatal(err)
	}

	type outcome struct{ hash, fuel uint64 }
	run := func(module []byte) (byPC [11]outcome) {
		rewritten, err := wasmbin.Rewrite(module)
		if err != nil {
			t.Fatal(err)
		}
		instance, err := engine.Instantiate(ctx, rewritten.Wasm)
		if err != nil {
			t.Fatal(err)
		}
		defer instance.Close(ctx)

		left := instance.ExportedGlobal(wasmbin.FuelGlobal).(api.MutableGlobal)
		for pc := range byPC {
			left.Set(fuel)
			results, err := instance.ExportedFunction("f").Call(ctx, uint64(pc))
			if err != nil {
				t.Fatal(err)
			}
			byPC[pc] = outcome{uint64(uint32(results[0])), fuel - left.Get()}
		}
		return byPC
	}

	// A block around the local.get costs no fuel, and hides the dispatch loop from the rewriter.
	plain, hidden := Cat(0x20, 0), Cat(0x02, 0x7f, 0x20, 0, 0x0b)
	for seed := range uint64(100) {
		if got, want := run(jumpingModule(seed, plain)), run(jumpingModule(seed, hidden)); got != want {
			t.Fatalf("seed %d: hashes and fuel are %v, want %v", seed, got, want)
		}
	}
}

func TestOnlyBackwardJumpsRestartDispatchLoop(t *testing.T) {
	setPC := func(pc int) []byte { return Cat(Const(pc), 0x21, 0) }
	var m Module
	m.Func("i:", 0, Loop(
		Repeat(2, 0x02, 0x40), 0x20, 0, 0x0e, 2, 0, 1, 1,
		0x0b, setPC(1), Br(1),
		0x0b, setPC(0), Br(0),
	))
	rewritten, err := wasmbin.Rewrite(m.Bytes())
	if err != nil {
		t.Fatal(err)
	}

	for name, code := range map[string][]byte{
		"entry shortcut":            Cat(0x20, 0, 0x45, 0x0d, 0),
		"forward jump to the block": Cat(setPC(1), Br(0)),
		"backward jump to the loop": Cat(setPC(0), Br(1)), // the fuel check adds a label
	} {
		if !bytes.Contains(rewritten.Wasm, code) {
			t.Errorf("the rewritten module has no %s", name)
		}
	}
}
