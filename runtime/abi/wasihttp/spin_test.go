package wasihttp

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tetratelabs/wazero"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/spin"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// storeGuest calls host functions as a guest would, and plays the storage services. `make test-spin` uses real ones.
type storeGuest struct {
	*Call
	replies  []string
	requests []string
}

// resultAddress is where a storeGuest receives results.
const resultAddress = 64

func newStoreGuest(t *testing.T, replies ...string) *storeGuest {
	const localGet, i32Load, i32Store, i32Add = 0x20, 0x28, 0x36, 0x6a

	// The allocator keeps the next free address at address 0.
	var m wasmtest.Module
	next := wasmtest.Cat(wasmtest.Const(0), i32Load, 2, 0)
	m.Memory(1, 1)
	m.Data(0, "\x00\x01")
	m.Export("cabi_realloc", 0, m.Func("iiii:i", 0, wasmtest.Cat(next, wasmtest.Const(0), next, localGet, 3, i32Add, i32Store, 2, 0)))

	r := wazero.NewRuntimeWithConfig(t.Context(), wazero.NewRuntimeConfigInterpreter())
	t.Cleanup(func() { _ = r.Close(t.Context()) })
	mod, err := r.Instantiate(t.Context(), m.Bytes())
	if err != nil {
		t.Fatal(err)
	}

	x := &abi.Exchange{
		Phase:   abi.Requesting,
		Limits:  abi.Limits{HeaderBytes: 100},
		Request: httptest.NewRequest("GET", "/", nil),
		Answer:  abi.NewAnswer(httptest.NewRecorder(), "GET", abi.Limits{}),
		Log:     abi.NewLog(slog.New(slog.DiscardHandler), abi.NewLogRate(), new(atomic.Int64)),
		Await:   func(f func()) { f() },
	}
	g := &storeGuest{replies: replies}
	g.Call = NewCall(x, Config{
		Outbound:    outbound.NewCall(x, g),
		Function:    mod.ExportedFunction,
		MemoryLimit: 1 << 16,
		Stores: StoreNamesOf(&perigee.Manifest{
			State: map[string]perigee.Bucket{"cart": {Binding: "in_memory"}, "default": {Binding: "cart"}},
			SQL:   map[string]perigee.Database{"main": {Binding: "default"}, "tenants": {Many: true}},
		}),
	})
	g.ctx, g.mod = t.Context(), mod
	return g
}

func (g *storeGuest) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}

	w := httptest.NewRecorder()
	if n := len(g.requests); n < len(g.replies) {
		w.Body.WriteString(g.replies[n])
	}
	g.requests = append(g.requests, r.URL.String()+string(body))
	return w.Result(), nil
}

// call passes strings and numbers to a function, and returns the first word of its result's payload.
func (g *storeGuest) call(run func(*Call, []uint64), args ...any) (word uint64, ok bool) {
	var p []uint64
	for _, arg := range args {
		if s, isString := arg.(string); isString {
			putList(g.Call, 8, s)
			p = append(p, g.getUint32(8), uint64(len(s)))
		} else {
			p = append(p, arg.(uint64))
		}
	}

	g.putUint64(resultAddress, 0)
	run(g.Call, append(p, resultAddress))
	return g.getUint32(resultAddress + 4), g.getUint32(resultAddress) == 0
}

func TestBucketOpensByNameOrBinding(t *testing.T) {
	g := newStoreGuest(t)
	for label, want := range map[string]bucketName{"in_memory": "cart", "cart": "cart", "": "default"} {
		if handle, ok := g.call(openBucket, label); !ok || getResource[bucketName](g.Call, handle) != want {
			t.Errorf("%q does not open %s", label, want)
		}
	}
	if code, ok := g.call(withSpinErrors(openBucket), "on_disk"); ok || code != 1 {
		t.Errorf("got case %d, want Spin's no-such-store", code)
	}
}

func TestListOfAllKeysFollowsPagesWithinMemoryLimit(t *testing.T) {
	pages := []string{`{"keys":[{"key":"b"}],"next":"1"}`, `{"next":"2"}`, `{"keys":[{"key":"a"},{"key":"b"}]}`}
	g := newStoreGuest(t, pages...)
	if keys, _, err := g.allKeys("cart"); !slices.Equal(keys, []string{"a", "b"}) || g.requests[2] != "http://cart.state.internal/?from=2" {
		t.Errorf("got %q, %v from %q", keys, err, g.requests)
	}

	g = newStoreGuest(t, pages...)
	g.config.MemoryLimit = 2 * elementOverhead
	if _, _, err := g.allKeys("cart"); err != errResultTooLarge {
		t.Errorf("got %v", err)
	}
}

func TestSpinSQLValuesSurviveTheGuestAndDropEndsTransaction(t *testing.T) {
	const row = `[-9223372036854775808,1.0,9e999,"<{\"text\":",{"blob":"AP8="},{"blob":""},null]`
	g := newStoreGuest(t, `{"results":[{"rows":[`+row+`]}]}`, `{"error":{"message":"no such table"},"transaction":true}`)
	conn, _ := g.call(openConnection, "default")
	if _, ok := g.call(executeToList, conn, "SELECT"+strings.Repeat(" ", g.Limits.HeaderBytes), uint64(0), uint64(0)); !ok {
		t.Fatal(g.readStringAt(resultAddress + 8))
	}

	values := g.getUint32(resultAddress + 12)
	code, ok := g.call(executeToList, conn, "INSERT", g.getUint32(values), g.getUint32(values+4))
	if ok || code != sqlErrIO || g.readStringAt(resultAddress+8) != "no such table" {
		t.Errorf("the error was lost: case %d", code)
	}

	g.call(dropResource, conn)
	for i, want := range []string{"http://main.sql.internal/run", row, `"close":true`} {
		if i >= len(g.requests) || !strings.Contains(g.requests[i], want) {
			t.Errorf("request %d lacks %s: %q", i, want, g.requests)
		}
	}
}

func TestSpinLabelSelectsOneTenant(t *testing.T) {
	g := newStoreGuest(t, `{"results":[{"rows":[]}]}`)
	for _, label := range []string{"tenants/", "tenants/main.sql.internal/run#", "other/acme"} {
		if code, ok := g.call(openConnection, label); ok || code != sqlErrNoSuchDatabase {
			t.Errorf("%s: got case %d", label, code)
		}
	}

	conn, _ := g.call(openConnection, "tenants/acme")
	g.call(executeToList, conn, "SELECT", uint64(0), uint64(0))
	if len(g.requests) != 1 || !strings.HasPrefix(g.requests[0], "http://acme.tenants.sql.internal/run") {
		t.Errorf("got %q", g.requests)
	}
}

func TestClientCannotForgeSpinHeaders(t *testing.T) {
	r := httptest.NewRequest("GET", "https://shop.example/api/a?b", nil)
	r.Header = http.Header{"Spin-Client-Addr": {"x"}, "Spin-Path-Match-Id": {"x"}, "X-Forwarded-For": {"2001:db8::1"}}
	c := NewCall(&abi.Exchange{Request: r}, Config{Env: spin.Env{spin.RoutesKey: "/api/..."}})
	c.routeSpinRequest()

	for name, want := range map[string]string{
		"Spin-Client-Addr":   "[2001:db8::1]:0",
		"Spin-Full-Url":      "https://shop.example/api/a?b",
		"Spin-Path-Match-Id": "",
		"X-Forwarded-For":    "2001:db8::1",
	} {
		if got := c.Request.Header.Get(name); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestSpinVariablesAreConfigurationButNotEnvironment(t *testing.T) {
	env := spin.Env{spin.RoutesKey: "/", spin.TemplateKey("auth"): "{{ token }}", spin.ValueKey("token"): "secret", "MODE": "a"}
	c := NewCall(&abi.Exchange{}, Config{Env: env})
	if got := fmt.Sprint(c.sortedEnv(), c.configValues()); got != "[[MODE a]] [[auth secret]]" {
		t.Errorf("got %s", got)
	}
}

func TestDroppedSpinConnectionGivesUpItsTemporaryTables(t *testing.T) {
	g := newStoreGuest(t, `{"results":[{"rows":[]}]}`)
	conn, _ := g.call(openConnection, "default")
	g.call(executeToList, conn, "CREATE TEMP TABLE t (n)", uint64(0), uint64(0))
	g.call(dropResource, conn)
	if len(g.requests) != 2 || !strings.Contains(g.requests[1], `"close":true`) {
		t.Errorf("the connection was not closed: %q", g.requests)
	}
}

const constraintReply = `{"error":{"message":"UNIQUE constraint failed","name":"SQLITE_CONSTRAINT"}}`

func TestFaultySpinStatementFailsItsFutureOrIsLogged(t *testing.T) {
	for _, reads := range []bool{true, false} {
		var log strings.Builder
		g := newStoreGuest(t, constraintReply)
		g.Log = abi.NewLog(slog.New(slog.NewTextHandler(&log, nil)), abi.NewLogRate(), new(atomic.Int64))
		conn, _ := g.call(openConnection, "default")
		if _, ok := g.call(executeToStream, conn, "INSERT", uint64(0), uint64(0)); !ok {
			t.Fatal("the call itself failed")
		}

		future := g.getUint32(resultAddress + 16)
		if reads {
			code, ok := g.call(taskImports()["future.read"].run, future)
			if ok || code != sqlErrIO || g.readStringAt(resultAddress+8) != "UNIQUE constraint failed" {
				t.Errorf("the error was lost: case %d", code)
			}
		}
		g.call(taskImports()["future.drop-readable"].run, future)
		if logged := strings.Contains(log.String(), "UNIQUE"); logged == reads {
			t.Errorf("future read: %v, log: %q", reads, log.String())
		}
	}
}

func TestUnavailableDatabaseFailsTheSpinCallItself(t *testing.T) {
	for _, cause := range []string{`{"name":"SQLITE_BUSY"}`, `{"name":"SQLITE_ERROR","reason":"transaction_lost"}`} {
		g := newStoreGuest(t, `{"error":`+cause+`}`)
		conn, _ := g.call(openConnection, "default")
		if _, ok := g.call(executeToStream, conn, "INSERT", uint64(0), uint64(0)); ok {
			t.Errorf("%s: the call succeeded", cause)
		}
	}
}

func TestViolatedConstraintChangesNoRows(t *testing.T) {
	g := newStoreGuest(t, `{"results":[{"rows":[],"changes":1}]}`, constraintReply, `{"results":[{"rows":[[1]]}]}`)
	conn, _ := g.call(openConnection, "default")
	for _, want := range []uint64{1, 0} {
		g.call(executeToList, conn, "INSERT", uint64(0), uint64(0))
		stack := []uint64{conn}
		changedRows(g.Call, stack)
		if stack[0] != want {
			t.Errorf("got %d changes, want %d", stack[0], want)
		}
	}
}
