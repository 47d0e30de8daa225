package runtime_test

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/testprog"
	"github.com/perigee-edge/perigee/runtime"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// command returns examples/cgi.
func command(t testing.TB) []byte {
	t.Helper()
	return testprog.Build(t, testprog.Command, "../examples/cgi", ".")
}

func TestCGIProgramGetsBodyOfUnknownLength(t *testing.T) {
	need.Long(t)
	r := open(t, runtime.Config{MaxBuffer: perigee.MiB})
	load(t, r, "f", command(t), perigee.Limits{})
	for _, tt := range []struct {
		lines, status int
		suffix        string
	}{
		{20_000, http.StatusOK, "20000  a line\n"},
		{200_000, http.StatusLengthRequired, "Content-Length\n"},
	} {
		req := httptest.NewRequest(http.MethodPost, "/number", strings.NewReader(strings.Repeat("a line\n", tt.lines)))
		req.ContentLength = -1
		w, _, err := invoke(t, r, "f", req)
		if err != nil || w.Code != tt.status || !strings.HasSuffix(w.Body.String(), tt.suffix) {
			t.Errorf("%d lines: got status %d with %d bytes, %v", tt.lines, w.Code, w.Body.Len(), err)
		}
	}
}

// The requests run one after another in the same instance.
func TestCGIProgramServesRepeatedRequests(t *testing.T) {
	need.Long(t)
	if runtime.Instrumented > 1 {
		t.Skip("compiling takes half a minute under the race detector")
	}
	r := open(t, runtime.Config{})
	load(t, r, "f", command(t), perigee.Limits{})
	starts := map[string]int{}
	for range 5 {
		w, usage, err := invoke(t, r, "f", get("http://f.test/some/path"))
		if want := "good day, 192.0.2.1, from Perigee/" + perigee.Version + " at /some/path\n"; err != nil || w.Body.String() != want {
			t.Errorf("%q, %v; want %q", w.Body, err, want)
		}
		starts[usage.Start]++
		body := strings.Repeat("a line\n", 3000)
		req := httptest.NewRequest(http.MethodPost, "/number", strings.NewReader(body))
		w, usage, err = invoke(t, r, "f", req)
		if err != nil || !bytes.HasSuffix(w.Body.Bytes(), []byte("3000  a line\n")) || usage.BytesIn != int64(len(body)) {
			t.Errorf("%d bytes, %+v, %v", w.Body.Len(), usage, err)
		}
	}
	if starts[laterStart()] < 3 {
		t.Errorf("starts %v", starts)
	}
}

// The program calls proc_exit from nested calls. The reset must also restore the call depth counter.
func TestInstanceIsReusableAfterProcExit(t *testing.T) {
	var m Module
	write := m.Import("wasi_snapshot_preview1", "fd_write", "iiii:i")
	exit := m.Import("wasi_snapshot_preview1", "proc_exit", "i:")
	const text = "Content-Type: text/plain\n\nfine\n"
	m.Memory(1, 0)
	m.Data(0, fmt.Sprintf("\x10\x00\x00\x00%c\x00\x00\x00", len(text)))
	m.Data(16, text)
	inner := m.Func("i:", 0,
		0x20, 0, 0x04, 0x40, 0x20, 0, Const(1), 0x6b, Call(2),
		0x05, Const(1), Const(0), Const(1), Const(8), Call(write), drop, Const(0), Call(exit), 0x0b)
	if inner != 2 {
		t.Fatal(inner)
	}
	m.Export("_start", 0, m.Func(":", 0, Const(1000), Call(inner)))
	r := open(t, runtime.Config{})
	load(t, r, "f", m.Bytes(), perigee.Limits{})
	for n := range 50 {
		w, usage, err := invoke(t, r, "f", get("/"))
		if err != nil || w.Body.String() != "fine\n" {
			t.Fatalf("request %d: %q, %v", n, w.Body, err)
		}
		if n > 0 && usage.Start != laterStart() {
			t.Errorf("request %d: %s", n, usage.Start)
		}
	}
	var silent Module
	silent.Memory(1, 0)
	silent.Export("_start", 0, silent.Func(":", 0))
	load(t, r, "silent", silent.Bytes(), perigee.Limits{})
	var guest *runtime.GuestError
	if _, _, err := invoke(t, r, "silent", get("/")); !errors.As(err, &guest) || guest.Kind != runtime.GuestNoResponse {
		t.Errorf("a program that says nothing: %v", err)
	}
}

// The warning is about packages that read random bytes at startup. It does not apply to programs that restart for
// each request.
func TestGoPackagesThatSeedRandomIDsAtStartupCauseWarning(t *testing.T) {
	for _, name := range []string{"github.com/rs/xid", "github.com/oklog/ulid/v2", "github.com/rs/xids"} {
		var handles, command Module
		for _, m := range []*Module{&handles, &command} {
			m.Memory(1, 0)
			m.Data(0, "go:"+name+".init")
		}
		handler(&handles, Const64(0))
		command.Export("_start", 0, command.Func(":", 0))
		rep, err := runtime.Check(handles.Bytes())
		if err != nil || len(rep.Warnings) != map[bool]int{true: 1}[name != "github.com/rs/xids"] {
			t.Errorf("%s: %q, %v", name, rep.Warnings, err)
		}
		if rep, err := runtime.Check(command.Bytes()); err != nil || len(rep.Warnings) > 0 {
			t.Errorf("command with %s: %q, %v", name, rep.Warnings, err)
		}
	}
}
