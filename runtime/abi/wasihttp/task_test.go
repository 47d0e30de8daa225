package wasihttp

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/tetratelabs/wazero"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/wasm/component"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// taskGuest lets a test act as a WASI 0.3 handler. Its module has only a memory and an allocator.
type taskGuest struct {
	*Call
	t        *testing.T
	response *httptest.ResponseRecorder
	request  uint64 // the handle of the client's request
	released bool   // the client's connection was released
}

// Addresses in the memory of a taskGuest.
const resultAt, eventAt, zerosAt, bufferAt = 256, 512, 768, 1024

func newTaskGuest(t *testing.T, body io.Reader, network http.RoundTripper) *taskGuest {
	var m wasmtest.Module
	m.Memory(1, 1)
	next := m.Global(8 << 10)
	m.Export(component.ReallocSelectorExport, 3, m.Global(0))
	m.Export(component.ReallocExport, 0, m.Func("iiii:i", 0, 0x23, next, 0x23, next, wasmtest.Const(128), 0x6a, 0x24, next))
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	t.Cleanup(cancel)
	mod, err := wazero.NewRuntimeWithConfig(ctx, wazero.NewRuntimeConfigInterpreter()).Instantiate(ctx, m.Bytes())
	if err != nil {
		t.Fatal(err)
	}

	g := &taskGuest{t: t, response: httptest.NewRecorder()}
	limits := abi.Limits{Response: 1 << 20, Buffer: 1 << 16, Headers: 20, HeaderBytes: 1 << 10}
	x := &abi.Exchange{
		Request: httptest.NewRequest(http.MethodPost, "/", body),
		Answer:  abi.NewAnswer(g.response, http.MethodPost, limits),
		Log:     abi.NewLog(slog.New(slog.DiscardHandler), abi.NewLogRate(), new(atomic.Int64)),
		Limits:  limits,
		Phase:   abi.Requesting,
		Await:   func(f func()) { f() },
		Linger: func(answered bool) {
			if answered {
				g.released = true
				g.Must(g.Answer.Finish())
				g.StopReading()
			}
		},
	}
	g.Call = NewCall(x, Config{
		Files:      fstest.MapFS{"a.txt": {Data: []byte("content")}},
		Temp:       func(int64) bool { return true },
		Outbound:   outbound.NewCall(x, network),
		Function:   mod.ExportedFunction,
		Standalone: true,
		Lingers:    true,
	})
	g.ctx, g.mod = ctx, mod
	g.request = g.addResource(g.clientRequest())
	t.Cleanup(g.Close)
	t.Cleanup(g.config.Outbound.Close)
	return g
}

// taskImports returns the built-in functions and those of WASI 0.3, by name.
func taskImports() map[string]hostFunction {
	imports := map[string]hostFunction{}
	for _, iface := range slices.Sorted(maps.Keys(functionsByInterface)) {
		if iface == component.BuiltinModule || strings.HasSuffix(iface, component.WASI3Suffix) {
			for _, f := range functionsByInterface[iface] {
				imports[f.name] = f
			}
		}
	}
	return imports
}

// try calls a host function. Missing arguments are zero.
func (g *taskGuest) try(f hostFunction, args ...uint64) (result uint64, err error) {
	defer recoverAbort(&err)
	stack := make([]uint64, max(1, strings.Index(f.sig, ":")))
	copy(stack, args)
	f.run(g.Call, stack)
	return stack[0], nil
}

func (g *taskGuest) call(name string, args ...uint64) uint64 {
	g.t.Helper()
	result, err := g.try(taskImports()[name], args...)
	if err != nil {
		g.t.Fatalf("%s: %v: %v", name, err, g.Err())
	}
	return result
}

func (g *taskGuest) expect(want uint64, name string, args ...uint64) {
	g.t.Helper()
	if got := g.call(name, args...); got != want {
		g.t.Fatalf("%s returned %#x, want %#x", name, got, want)
	}
}

func (g *taskGuest) expectMemory(at uint64, want string) {
	g.t.Helper()
	if got := g.readString(at, uint64(len(want))); got != want {
		g.t.Fatalf("the memory at %d has %q, want %q", at, got, want)
	}
}

// text copies s into the guest's memory and returns its address.
func (g *taskGuest) text(s string) uint64 {
	at := g.allocate(len(s), 1)
	g.Write(g.mod, uint32(at), []byte(s))
	return at
}

func (g *taskGuest) ends(constructor string) (reader, writer uint64) {
	both := g.call(constructor)
	return uint64(uint32(both)), both >> 32
}

// pair calls a function that returns two 32-bit values.
func (g *taskGuest) pair(name string, args ...uint64) (first, second uint64) {
	g.t.Helper()
	g.call(name, append(args, resultAt)...)
	return g.getUint32(resultAt), g.getUint32(resultAt + 4)
}

// okFuture returns a future whose value is ok, without trailers.
func (g *taskGuest) okFuture() uint64 {
	reader, writer := g.ends("future.new")
	g.call("[async]future.write", writer, zerosAt)
	return reader
}

func (g *taskGuest) consumeRequest() (stream, trailers uint64) {
	return g.pair("[static]request.consume-body", g.request, g.okFuture())
}

func (g *taskGuest) expectStream(stream uint64, want string) {
	g.t.Helper()
	var got string
	for result := uint64(0); result != copyDropped; {
		result = g.call("stream.read", stream, bufferAt, 1000)
		got += g.readString(bufferAt, result>>4)
	}
	if got != want {
		g.t.Fatalf("the stream had %d bytes, %.20q; want %d, %.20q", len(got), got, len(want), want)
	}
}

func (g *taskGuest) expectEvent(want event, waitables ...uint64) {
	g.t.Helper()
	set := g.call("waitable-set.new")
	for _, w := range waitables {
		g.call("waitable.join", w, set)
	}
	kind := waitableKind(g.call("waitable-set.wait", set, eventAt))
	if got := (event{kind, g.getUint32(eventAt), g.getUint32(eventAt + 4)}); got != want {
		g.t.Fatalf("event %v, want %v", got, want)
	}
}

func TestGuestReadsItsOwnStream(t *testing.T) {
	g := newTaskGuest(t, nil, nil)
	reader, writer := g.ends("stream.new/2")

	g.expect(copyBlocked, "[async]stream.read", reader, bufferAt, 2)
	g.expect(copied(2), "[async]stream.write", writer, g.text("aabbcc"), 3)
	g.expectEvent(event{streamReader, reader, copied(2)}, reader)
	g.expectMemory(bufferAt, "aabb\x00")

	g.expect(copyBlocked, "[async]stream.write", writer, bufferAt, 1)
	g.expect(copyCanceled, "stream.cancel-write", writer)
	g.expect(copyBlocked, "[async]stream.write", writer, bufferAt, 1)
	g.call("stream.drop-readable", reader)
	g.expectEvent(event{streamWriter, writer, copyDropped}, writer)
}

func TestTimerInterruptsAReadWithoutLosingData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		body, client := io.Pipe()
		g := newTaskGuest(t, body, nil)
		stream, trailers := g.consumeRequest()

		g.expect(copyBlocked, "[async]stream.read", stream, bufferAt, 10)
		late, soon := g.call("[async]wait-for", uint64(time.Minute))>>4, g.call("[async]wait-for", uint64(time.Second))>>4
		g.expectEvent(event{subtask, soon, subtaskReturned}, stream, late, soon)
		g.expect(subtaskCanceled, "subtask.cancel", late)

		_, _ = io.WriteString(client, "late")
		client.CloseWithError(io.ErrUnexpectedEOF)
		g.expect(copyCanceled, "stream.cancel-read", stream)
		g.expectStream(stream, "late")
		g.expectHTTPError(trailers, httpErrConnectionTerminated)
	})
}

func TestLateResultUsesTheAllocatorOfItsCall(t *testing.T) {
	g := newTaskGuest(t, nil, nil)
	var used uint64
	g.reallocSelector().Set(1)
	call := g.startSubtask(returnWhen(alwaysReady, func() { used = g.reallocSelector().Get() })) >> 4

	g.reallocSelector().Set(2)
	g.expectEvent(event{subtask, call, subtaskReturned}, call)
	if used != 1 {
		t.Errorf("allocator %d, want 1", used)
	}
}

func TestMisuseOfWaitablesTraps(t *testing.T) {
	const reader, writer, set, emptySet = 2, 3, 4, 5 // The reader is in the set, and has a read in progress.
	for _, tt := range []struct {
		function string
		handle   uint64
		want     string
	}{
		{"stream.read", reader, "has an operation in progress"},
		{"stream.drop-readable", reader, "has an operation in progress"},
		{"stream.read", writer, "expected a readable stream"},
		{"future.write", writer, "expected a writable future"},
		{"stream.write", writer, "only if the elements are numbers"},
		{"stream.cancel-write", writer, "without an operation"},
		{"[resource-drop]fields", reader, "expected a resource"},
		{"waitable-set.drop", set, "had members"},
		{"waitable-set.wait", set, "can never happen"},
		{"waitable-set.wait", emptySet, "can never happen"},
	} {
		g := newTaskGuest(t, nil, nil)
		g.call("stream.new")
		g.call("waitable.join", reader, g.call("waitable-set.new"))
		g.call("waitable-set.new")
		g.call("[async]stream.read", reader, bufferAt, 1)

		_, _ = g.try(taskImports()[tt.function], tt.handle, bufferAt, 1)
		if err := g.Err(); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s(%d): %v; want %q", tt.function, tt.handle, err, tt.want)
		}
	}
}

// FuzzTaskHandles calls the functions of WASI 0.3 in any order. Each call takes one byte for its function, and one for each
// argument. The calls continue after a trap, so that long inputs reach further.
func FuzzTaskHandles(f *testing.F) {
	imports := taskImports()
	names := slices.Sorted(maps.Keys(imports))
	random := rand.NewChaCha8([32]byte{})
	for range 30 {
		seed := make([]byte, 2000)
		_, _ = random.Read(seed)
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, input []byte) {
		synctest.Test(t, func(t *testing.T) {
			g := newTaskGuest(t, strings.NewReader("a body"), refusing{})
			stream, _ := g.ends("stream.new/1")
			g.pair("[static]response.new", g.call("[constructor]fields"), 1, stream, g.okFuture())

			for len(input) > 0 {
				function := imports[names[int(input[0])%len(names)]]
				args := make([]uint64, min(strings.Index(function.sig, ":"), len(input)-1))
				for i := range args {
					b := uint64(input[1+i])
					args[i] = []uint64{b / 4 % 2, b / 4 % 8, b / 4 % 24, b << (b % 25)}[b%4]
				}
				input = input[1+len(args):]

				_, err := g.try(function, args...)
				if _, crashed := errors.AsType[runtime.Error](err); crashed {
					t.Fatalf("%s%v: %v", function.name, args, err)
				}
				g.checkHandleTable()
			}
		})
	})
}

// checkHandleTable checks that free handles are empty, and that sets hold only waitables that the guest owns.
func (g *taskGuest) checkHandleTable() {
	for _, h := range g.freeHandles {
		if g.handles[h-1] != nil {
			g.t.Fatalf("handle %d is both free and in use", h)
		}
	}
	for _, r := range g.handles {
		set, ok := r.(*waitableSet)
		if ok && slices.ContainsFunc(set.members, func(w *waitable) bool { return w.set != set || g.handles[w.handle-1] != any(w) }) {
			g.t.Fatal("a set has a member that has left it or the handle table")
		}
	}
}
