package node_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// throwAtRoot returns a guest that handles "/" as a framework handles an exception: it logs it and responds with 500.
func throwAtRoot(exception string) []byte {
	const eq, cond, empty, end, store8 = 0x46, 0x04, 0x40, 0x0b, 0x3a
	var m wasmtest.Module
	uri := m.Import("http_handler", "get_uri", "ii:i")
	log := m.Import("http_handler", "log", "iii:")
	setStatus := m.Import("http_handler", "set_status_code", "i:")
	m.Memory(1, 0)
	code := []any{wasmtest.Const(0), wasmtest.Const(100), wasmtest.Call(uri), wasmtest.Const(1), eq, cond, empty}
	for i, c := range exception {
		code = append(code, wasmtest.Const(i), wasmtest.Const(int(c)), store8, 0, 0)
	}
	code = append(code, wasmtest.Const(2), wasmtest.Const(0), wasmtest.Const(len(exception)), wasmtest.Call(log),
		wasmtest.Const(500), wasmtest.Call(setStatus), end, wasmtest.Const64(0))
	m.Export("handle_request", 0, m.Func(":I", 0, code...))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

func TestThrowingRevisionDoesNotGoLive(t *testing.T) {
	t.Parallel()
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra"}, CanaryDuration: time.Minute})
	op := f.Operator()
	try := func(name, health string, wasm []byte) error {
		b := pack(t, name, wasm, perigee.Policy{})
		b.Health = health
		_, _, err := deployAs(t.Context(), op, b)
		return err
	}

	if err := try("shop", "", wasmtest.Answer("good")); err != nil {
		t.Fatal(err)
	}
	if err := try("shop", "", throwAtRoot("TypeError: broken")); err == nil || !strings.Contains(err.Error(), "TypeError: broken") {
		t.Errorf("deploying a revision that throws: %v, want a refusal that names the exception", err)
	}
	served(t, f, "shop", "good")

	// The health path works, so only the requests of clients show the fault.
	if err := try("shop", "/healthz", throwAtRoot("TypeError: broken")); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "the rollout stops", func() error {
		get(t.Context(), f, f.Members()[0], "shop")
		if s := status(t, op, "shop"); s.Rollout == nil || s.Rollout.Stage != placement.StageStopped {
			return fmt.Errorf("rollout %+v", s.Rollout)
		}
		return nil
	})
	served(t, f, "shop", "good")

	// A webhook receiver that has always thrown on GET can be updated, unless it throws something new.
	for _, exception := range []string{"SyntaxError: no JSON", "SyntaxError: no JSON\n"} {
		if err := try("hook", "", throwAtRoot(exception)); err != nil {
			t.Fatal(err)
		}
	}
	if err := try("hook", "", throwAtRoot("ReferenceError: typo")); err == nil {
		t.Error("a revision with a new exception went live")
	}
}
