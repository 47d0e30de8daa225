package runtime_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// failingGuest returns a module or component in which the function route calls shop::total, which has the given body.
// Function 0 is an import.
func failingGuest(isComponent bool, body []byte) []byte {
	fields := [2]string{"wasi:http/types@0.2.0", "[constructor]fields"}
	var m Module
	if isComponent {
		m.Import(fields[0], fields[1], ":i")
		m.ImportMemory("env", "memory")
	} else {
		m.Import("http_handler", "log", "iii:")
		m.Memory(1, 0)
		m.Data(0, "running")
	}
	total := m.Func(":", 0, body)
	route := m.Func(":", 0, Call(total))
	m.NameFunc(total, "_ZN4shop5total17h0123456789abcdefE")
	m.NameFunc(route, "route")

	if isComponent {
		m.Export("handle", 0, m.Func("ii:", 0, Call(route)))
		return Component(&m, fields)
	}
	handler(&m, Call(route), Const64(0))
	return m.Bytes()
}

func TestFailureLogsTheNamesOfRunningFunctions(t *testing.T) {
	const unreachable = 0x00
	both := []string{"stack trace, innermost call first:", "    at shop::total", "    at route"}
	for name, tt := range map[string]struct {
		wasm []byte
		fuel uint64
		kind string
		want []string
	}{
		"trap":              {failingGuest(false, Cat(unreachable)), 0, "trap", both},
		"fuel":              {failingGuest(false, Loop(Br(0))), 1e6, "fuel", both},
		"timeout":           {failingGuest(false, Cat(Const(0), Const(0), Const(7), Call(0), Loop(Br(0)))), 0, "deadline", both},
		"recursion":         {failingGuest(false, Call(1)), 0, "trap", both[:2]},
		"trap in component": {failingGuest(true, Cat(unreachable)), 0, "trap", both},
		"fuel in component": {failingGuest(true, Loop(Br(0))), 1e6, "fuel", both},
		"no names":          {Trap(), 0, "trap", nil},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			var lines []string
			r := open(t, runtime.Config{Logger: slog.New(slog.DiscardHandler), Lines: func(l runtime.Line) {
				if l.Text == "running" { // A timer could expire before the guest has started.
					cancel(context.DeadlineExceeded)
					return
				}
				lines = append(lines, l.Text)
			}})
			load(t, r, "f", tt.wasm, perigee.Limits{Fuel: tt.fuel})

			_, _, err := invoke(t, r, "f", get("/").WithContext(ctx))
			if failure, ok := errors.AsType[*runtime.GuestError](err); !ok || string(failure.Kind) != tt.kind || !slices.Equal(lines, tt.want) {
				t.Errorf("got %v and the log %q, want %s and %q", err, lines, tt.kind, tt.want)
			}
		})
	}
}
