package sandbox

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	wt "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// sixteens is the list of a call's 16 results, repeated as often as fits into a function's parameters.
const sixteens = 62

// diving returns guests whose "dive" recurses forever, with the largest possible frames for their accounted weight.
func diving() map[string]*wt.Module {
	out := map[string]*wt.Module{}
	add := func(name, sig string, build func(m *wt.Module, self int) []byte) {
		var m wt.Module
		m.Memory(1, 0)
		self := 0
		if name == "results" {
			m.Func(":"+string(wt.Repeat(16, "I")), 0, wt.Repeat(16, wt.Const64(7)))
			m.Func(string(wt.Repeat(16*sixteens, "I"))+"i:i", 0, 0x20, 0, 0xa7)
			self = 2
		}
		m.Export("dive", 0, m.Func(sig, 0, build(&m, self)))
		out[name] = &m
	}
	add("plain", ":i", func(_ *wt.Module, self int) []byte { return wt.Cat(wt.Call(self), wt.Const(1), 0x6a) })
	add("operands", ":i", func(_ *wt.Module, self int) []byte { // 20,000 values are live across the call
		var values []byte
		for i := range 20_000 {
			values = append(values, wt.Cat(wt.Const(i&0xfff), 0x28, 2, 0)...)
		}
		return wt.Cat(values, wt.Call(self), wt.Repeat(20_000, 0x6a))
	})
	add("results", ":i", func(_ *wt.Module, self int) []byte { // so are the 16 results of each of hundreds of calls, which one call then consumes
		return wt.Cat(wt.Repeat(20*sixteens, wt.Call(0)), wt.Call(self), wt.Repeat(20, wt.Call(1)))
	})
	return out
}

// No stack may exceed the depth limit, and all memory must be returned to the budget.
func TestDeepStacksCountTowardMemoryBudget(t *testing.T) {
	for name, m := range diving() {
		var taken atomic.Int64
		for _, tt := range []struct {
			budget int64
			want   error
		}{{1 << 30, ErrTooDeep}, {4 << 20, ErrStack}} {
			if name == "plain" && tt.want == ErrStack {
				continue // 128 Ki small frames use too little memory to check
			}
			e, err := New(t.Context(), Config{Memory: tt.budget, Taken: func(n int64) { taken.Add(n) }})
			if err != nil {
				t.Fatal(err)
			}
			w, err := wasmbin.Rewrite(m.Bytes())
			if err != nil {
				t.Fatal(err)
			}
			mod, err := e.Load(t.Context(), w, Options{})
			if err != nil {
				t.Fatal(err)
			}
			before := taken.Load()
			i, err := mod.Get()
			if err != nil {
				t.Fatal(err)
			}
			ctx := i.Begin(t.Context(), 0)
			if err := i.Start(ctx); err != nil {
				t.Fatal(err)
			}
			_, err = i.Function("dive").Call(ctx)
			stack := stackBytes(i.Function("dive"))
			if !errors.Is(err, tt.want) || stack == 0 || stack > 2*wasmbin.MaxDepth<<10 || taken.Load() > tt.budget {
				t.Errorf("%s with %d MiB: %v, a stack of %d KiB, %d KiB taken", name, tt.budget>>20, err, stack>>10, taken.Load()>>10)
			}
			if name != "plain" && tt.want == ErrTooDeep && taken.Load()-before < stack {
				t.Errorf("%s: %d KiB are taken for a stack of %d KiB", name, (taken.Load()-before)>>10, stack>>10)
			}
			t.Logf("%s with %d MiB: a stack of %d KiB, %d KiB taken", name, tt.budget>>20, stack>>10, taken.Load()>>10)
			i.End(false)
			for start := time.Now(); taken.Load() > before; time.Sleep(10 * time.Millisecond) { // poll interval
				if time.Since(start) > time.Minute {
					t.Fatalf("%s: %d bytes were not given back", name, taken.Load()-before)
				}
			}
			mod.Close()
			if err := e.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A stack is counted even if an earlier request was equally deep.
func TestStackOfEachRequestToSharedInstanceCountsTowardMemoryBudget(t *testing.T) {
	var m wt.Module
	m.Memory(1, 0)
	var values []byte
	for i := range 2000 {
		values = append(values, wt.Cat(wt.Const(i&0xfff), 0x28, 2, 0)...)
	}
	// dive(n): if n == 0 return 0; 2,000 values are live across dive(n-1)
	m.Export("dive", 0, m.Func("i:i", 0, 0x20, 0, 0x45, 0x04, 0x40, wt.Const(0), 0x0f, 0x0b,
		values, 0x20, 0, wt.Const(1), 0x6b, wt.Call(0), wt.Repeat(2000, 0x6a)))
	e, err := New(t.Context(), Config{Memory: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	w, err := wasmbin.Rewrite(m.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	mod, err := e.Load(t.Context(), w, Options{Isolation: Shared})
	if err != nil {
		t.Fatal(err)
	}
	for n := range 3 {
		i, err := mod.Get()
		if err != nil {
			t.Fatal(err)
		}
		ctx := i.Begin(t.Context(), 0)
		if err := i.Start(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := i.Function("dive").Call(ctx, 900); err != nil {
			t.Fatal(err)
		}
		if stack := stackBytes(i.Function("dive")); stack > i.stackReservedBytes {
			t.Errorf("user %d: of a stack of %d KiB %d are counted", n, stack>>10, i.stackReservedBytes>>10)
		}
		i.End(true)
	}
}

// An interpreter's main function has a large accounted frame. Allocating its stack again would slow every request.
func TestStackThatStaysSmallIsKeptForTheNextRequest(t *testing.T) {
	var m wt.Module
	m.Memory(1, 0)
	m.Export("run", 0, m.Func(":i", 0, wt.Const(1)))
	var taken atomic.Int64
	e, err := New(t.Context(), Config{Memory: 1 << 30, Taken: func(n int64) { taken.Add(n) }})
	if err != nil {
		t.Fatal(err)
	}
	w, err := wasmbin.Rewrite(m.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	mod, err := e.Load(t.Context(), w, Options{Isolation: Shared})
	if err != nil {
		t.Fatal(err)
	}
	defer mod.Close()
	i, err := mod.Get()
	if err != nil {
		t.Fatal(err)
	}
	defer i.End(false)
	if err := i.Start(i.Begin(t.Context(), 0)); err != nil {
		t.Fatal(err)
	}
	f, before := i.Function("run"), taken.Load()
	if i.growCallDepth(-2 * wasmbin.DepthIncrement); taken.Load() == before {
		t.Fatal("nothing was reserved for a large frame")
	}
	if i.releaseHeapReservations(); i.Function("run") != f || taken.Load() != before {
		t.Errorf("the stack was kept: %t; %d bytes are still reserved", i.Function("run") == f, taken.Load()-before)
	}
}
