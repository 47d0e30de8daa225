package wasihttp

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/tetratelabs/wazero"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/wasm/component"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// Guests call host functions in random order with random arguments, many of which are valid handles and pointers. This
// may abort the guest.
func TestHostCallsWithRandomOrderAndArgumentsNeverCrashHost(t *testing.T) {
	ctx := t.Context()
	r := wazero.NewRuntimeWithConfig(ctx, wazero.NewRuntimeConfigInterpreter())
	defer r.Close(ctx)
	if err := Instantiate(ctx, r); err != nil {
		t.Fatal(err)
	}
	type imported struct {
		iface string
		hostFunction
	}
	var all []imported
	for iface, functions := range functionsByInterface {
		for _, f := range functions {
			all = append(all, imported{iface, f})
		}
	}
	named := func(name string) imported {
		return all[slices.IndexFunc(all, func(f imported) bool { return f.name == name && !strings.HasSuffix(f.iface, component.WASI3Suffix) })]
	}
	// The guest creates these before its random calls. They get the handles 3 to 12, after those of its request.
	made := []imported{
		named("[constructor]fields"), named("[constructor]outgoing-response"), named("[constructor]fields"), named("[constructor]outgoing-request"),
		named("[constructor]fields"), named("[constructor]request-options"), named("get-stdin"), named("get-stdout"), named("get-directories"),
		named("[method]incoming-request.consume"), named("[method]outgoing-response.body"), named("[method]outgoing-request.body"),
	}
	with := map[int]int{1: 3, 3: 4, 9: 1, 10: 3, 11: 4} // the first argument of each of these calls
	handles := map[string]int{
		"incoming-request": 1, "outgoing-response": 3, "outgoing-request": 4, "fields": 5, "request-options": 6,
		"input-stream": 7, "output-stream": 8, "descriptor": 9, "incoming-body": 10, "outgoing-body": 11,
	}
	random := rand.New(rand.NewPCG(1, 2))
	ended, returned := 0, 0
	for range 2000 {
		var m wasmtest.Module
		var calls []byte
		chosen := slices.Clone(made)
		for range 1 + random.IntN(3) {
			chosen = append(chosen, all[random.IntN(len(all))])
		}
		for _, f := range chosen {
			m.Import(f.iface, f.name, f.sig)
		}
		for i, f := range chosen {
			params, results, _ := strings.Cut(f.sig, ":")
			for k, p := range params {
				n := []int{random.IntN(4), random.IntN(14), 1024 + 8*random.IntN(1000), random.IntN(1 << 31)}[min(3, random.IntN(31)/10)]
				resource, _, method := strings.Cut(strings.TrimPrefix(f.name, "[method]"), ".")
				if h := handles[resource]; k == 0 && method && h > 0 && random.IntN(10) > 0 {
					n = h
				}
				if i < len(made) {
					if n = 2048; k == 0 && with[i] > 0 {
						n = with[i]
					}
				}
				if p == 'I' {
					calls = wasmtest.Cat(calls, wasmtest.Const64(int64(n)))
				} else {
					calls = wasmtest.Cat(calls, wasmtest.Const(n))
				}
			}
			if calls = wasmtest.Cat(calls, wasmtest.Call(i)); results != "" {
				calls = wasmtest.Cat(calls, 0x1a)
			}
		}
		m.Memory(1, 2)
		m.Data(1024, strings.Repeat("\x01\x00\x00\x00\x08\x04\x00\x00\x05\x00\x00\x00x-name", 200))
		m.Export("cabi_realloc", 0, m.Func("iiii:i", 0, wasmtest.Const(32<<10)))
		m.Export("handle", 0, m.Func("ii:", 0, calls))

		limits := abi.Limits{Response: 1 << 20, Buffer: 1 << 16, Headers: 20, HeaderBytes: 1 << 10}
		req := httptest.NewRequest("POST", "/path?query", strings.NewReader("a body"))
		req.Header.Set("X-Header", "value")
		var dropped atomic.Int64
		x := &abi.Exchange{
			Request: req, Limits: limits, Answer: abi.NewAnswer(httptest.NewRecorder(), req.Method, limits),
			Log:   abi.NewLog(slog.New(slog.DiscardHandler), abi.NewLogRate(), &dropped),
			Await: func(f func()) { f() },
		}
		ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond) // ends calls that would block forever
		out := outbound.NewCall(x, refusing{})
		mod, err := r.InstantiateWithConfig(ctx, m.Bytes(), wazero.NewModuleConfig().WithName(""))
		if err != nil {
			t.Fatal(err)
		}
		call := NewCall(x, Config{
			Env: map[string]string{"A": "b"}, Files: fstest.MapFS{"x-name": {Data: []byte("content")}}, Outbound: out, Function: mod.ExportedFunction,
		})
		err = call.Serve(call.Context(ctx))
		cancel()
		out.Close()
		call.Close()
		_ = mod.Close(ctx)
		if err != nil && strings.Contains(err.Error(), "Go runtime stack trace") {
			t.Fatalf("a host function crashed: %v", err)
		}
		if ended++; err == nil {
			returned++
		}
	}
	t.Logf("%d of %d answered", returned, ended)
}

// refusing is a network that refuses every connection.
type refusing struct{}

func (refusing) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("nobody is there")
}
