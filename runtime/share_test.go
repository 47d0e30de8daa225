package runtime_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// swelling returns a guest that grows by the number of pages in the body's first four bytes, and then keeps reading.
func swelling() *Module {
	var m Module
	read := m.Import("http_handler", "read_body", "iii:I")
	m.Memory(1, 0)
	handler(&m, Const(0), Const(0), Const(4), Call(read), drop,
		Const(0), 0x28, 2, 0, 0x40, 0, drop,
		Const(0), Const(0), Const(16), Call(read), drop, Const64(0))
	return &m
}

// pages is a body of four bytes. After them, it notifies the test and blocks until the test releases it.
type pages struct {
	number []byte
	in     chan<- struct{} // nil = the body ends instead
	let    <-chan struct{}
}

func (b *pages) Read(p []byte) (int, error) {
	if len(b.number) > 0 {
		n := copy(p, b.number)
		b.number = b.number[n:]
		return n, nil
	}
	if b.in != nil {
		b.in <- struct{}{}
		<-b.let
	}
	return 0, io.EOF
}

// After a request that used much memory, the function must still have room for as many small requests as before.
func TestMemoryHungryRequestDoesNotReduceLaterConcurrency(t *testing.T) {
	r := open(t, runtime.Config{MemoryBudget: 256 * perigee.MiB, DisableLimit: true}) // only memory may refuse a request
	load(t, r, "f", swelling().Bytes(), perigee.Limits{Memory: 128 * perigee.MiB})
	post := func(b *pages) (runtime.Usage, error) {
		_, u, err := invoke(t, r, "f", httptest.NewRequest("POST", "/", b))
		return u, err
	}
	if u, err := post(&pages{number: binary.LittleEndian.AppendUint32(nil, 2000)}); err != nil || u.MemoryPages != 2001 {
		t.Fatalf("%+v, %v", u, err)
	}
	for range 100 {
		if _, err := post(&pages{number: make([]byte, 4)}); err != nil {
			t.Fatal(err)
		}
	}
	const n = 200
	in, let := make(chan struct{}), make(chan struct{})
	var refused atomic.Int32
	var wg sync.WaitGroup
	for range n {
		wg.Go(func() {
			if _, err := post(&pages{make([]byte, 4), in, let}); err != nil {
				refused.Add(1)
				in <- struct{}{}
			}
		})
	}
	for range n {
		<-in
	}
	close(let)
	wg.Wait()
	if refused.Load() > 0 {
		t.Errorf("%d of %d small requests at once had no room after a large one", refused.Load(), n)
	}
}

func TestGuestIsChargedFuelForWorkDoneInHostCalls(t *testing.T) {
	r := open(t, runtime.Config{})
	var m Module
	random := m.Import("wasi_snapshot_preview1", "random_get", "ii:i")
	m.Memory(64, 0)
	handler(&m, Const(0), Const(4<<20), Call(random), drop, Const64(0))
	load(t, r, "f", m.Bytes(), perigee.Limits{})
	for range 3 {
		if _, u, err := invoke(t, r, "f", get("/")); err != nil || u.Fuel < 4<<20/8 || u.Fuel > 4<<20/8+100 {
			t.Errorf("4 MiB of random bytes cost %d units, %v", u.Fuel, err)
		}
	}
	load(t, r, "limited", m.Bytes(), perigee.Limits{Fuel: 300_000})
	var guest *runtime.GuestError
	if _, _, err := invoke(t, r, "limited", get("/")); !errors.As(err, &guest) || guest.Kind != runtime.GuestFuel {
		t.Errorf("with a limit: %v", err)
	}
}

// The memory must be returned to the budget afterwards.
func TestBufferedBodiesCountTowardMemoryBudget(t *testing.T) {
	var m Module
	enable := m.Import("http_handler", "enable_features", "i:i")
	read := m.Import("http_handler", "read_body", "iii:I")
	m.Memory(2, 0)
	handler(&m, Const(1), Call(enable), drop, // buffer-request
		Loop(Const(0), Const(0), Const(65536), Call(read), Const64(32), 0x88, 0x50, 0x0d, 0), // until the end
		Const64(0))
	r := open(t, runtime.Config{MemoryBudget: 8 * perigee.MiB})
	load(t, r, "f", m.Bytes(), perigee.Limits{})
	for i, c := range []struct {
		size int
		fits bool
	}{{3 << 20, true}, {10 << 20, false}, {1 << 20, true}, {32 << 10, true}} {
		post := func() error {
			_, _, err := invoke(t, r, "f", httptest.NewRequest("POST", "/", strings.NewReader(strings.Repeat("x", c.size))))
			return err
		}
		err := post()
		for start := time.Now(); c.fits && err != nil && time.Since(start) < time.Minute; err = post() {
			time.Sleep(20 * time.Millisecond) // wait until the previous request's buffer is collected
		}
		var guest *runtime.GuestError
		if (c.fits && err != nil) || (!c.fits && (!errors.As(err, &guest) || guest.Limit != runtime.LimitNodeMemory)) {
			t.Errorf("%d: a body of %d KiB: %v", i, c.size>>10, err)
		}
	}
}

// A function whose code was evicted must respond while another guest is slow to start.
func TestReloadingEvictedCodeDoesNotWaitForSlowStartOfOtherGuest(t *testing.T) {
	starts := make(chan struct{}, 1)
	r := open(t, runtime.Config{CodeMemory: 1, Lines: func(runtime.Line) { starts <- struct{}{} }})
	load(t, r, "a", Answer("a"), perigee.Limits{})
	load(t, r, "b", Answer("other code"), perigee.Limits{}) // evicts the code of "a"
	var slow Module
	log := slow.Import("http_handler", "log", "iii:")
	slow.Memory(1, 0)
	slow.Data(0, "here")
	handler(&slow, Const64(0))
	slow.Export("_initialize", 0, slow.Func(":", 0, Const(1), Const(0), Const(4), Call(log), Loop(Br(0))))
	ctx, cancel := context.WithCancel(t.Context())
	loaded := make(chan struct{})
	go func() {
		defer close(loaded)
		_ = r.Load(ctx, "slow", runtime.Spec{Function: "slow", Wasm: slow.Bytes()})
	}()
	<-starts
	if w, _, err := invoke(t, r, "a", get("/")); err != nil || w.Code != http.StatusOK {
		t.Errorf("%d, %v", w.Code, err)
	}
	select {
	case <-loaded:
		t.Error("it waited until the other had started")
	default:
	}
	cancel()
	<-loaded
}
