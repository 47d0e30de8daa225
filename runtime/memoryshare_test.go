package runtime_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestFunctionAboveItsShareLosesRequestToOneBelow(t *testing.T) {
	r := open(t, runtime.Config{MemoryBudget: 16 * perigee.MiB, DisableLimit: true})
	for id, mib := range map[perigee.RevisionID]int{"large": 11, "medium": 4, "small": 2} {
		var m Module
		m.Memory(mib*16, 0)
		handler(&m, Const(0), Const(1), Const(mib<<20), 0xfc, 11, 0, Const64(1)) // fills its memory, and calls the next handler
		load(t, r, id, m.Bytes(), perigee.Limits{})
	}
	release := make(chan struct{})
	start := func(id perigee.RevisionID) <-chan error {
		entered, result := make(chan struct{}), make(chan error, 1)
		go func() {
			_, err := r.Invoke(t.Context(), id, httptest.NewRecorder(), get("/"), http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
				close(entered)
				select {
				case <-release:
				case <-req.Context().Done():
				}
			}))
			result <- err
		}()
		select {
		case <-entered:
		case err := <-result:
			t.Fatalf("%s: %v", id, err)
		}
		return result
	}
	large, medium, small := start("large"), start("medium"), start("small")
	close(release)
	err := <-large
	if guest, ok := errors.AsType[*runtime.GuestError](err); !ok || guest.Limit != runtime.LimitNodeMemory {
		t.Errorf("the function above its share ended with %v", err)
	}
	if err := errors.Join(<-medium, <-small); err != nil {
		t.Error(err)
	}
}

func TestDeniedGrowthCountsAsRefusalEvenIfGuestSurvives(t *testing.T) {
	r := open(t, runtime.Config{MemoryBudget: 16 * perigee.MiB})
	var m Module
	m.Memory(1, 0)
	handler(&m, Const(14*16), 0x40, 0, 0x1a, Const64(1)) // asks for 14 MiB, and ignores the result
	load(t, r, "grows", m.Bytes(), perigee.Limits{})
	if _, err := r.Invoke(t.Context(), "grows", httptest.NewRecorder(), get("/"), nil); err != nil {
		t.Fatal(err)
	}
	if use := r.MemoryUse(); len(use) != 1 || use[0].LastRefusal.IsZero() {
		t.Errorf("no refusal is reported: %+v", use)
	}
}

func TestDeniedGrowthEndsTriggerAsShortageOfNode(t *testing.T) {
	r := open(t, runtime.Config{MemoryBudget: 16 * perigee.MiB})
	var m Module
	m.Memory(1, 0)
	handler(&m, Const(14*16), 0x40, 0, 0x1a, Const64(1)) // asks for 14 MiB, and ignores the result
	load(t, r, "grows", m.Bytes(), perigee.Limits{})

	req := get("/")
	req.Header.Set("Perigee-Trigger", "queue")
	_, err := r.Invoke(t.Context(), "grows", httptest.NewRecorder(), req, nil)
	if guest, ok := errors.AsType[*runtime.GuestError](err); !ok || guest.Limit != runtime.LimitNodeMemory {
		t.Errorf("the request ended with %v", err)
	}
}

func TestLastNodeQueuesRequestsBehindComputingOnesThatHoldTheMemory(t *testing.T) {
	r := open(t, runtime.Config{MemoryBudget: 16 * perigee.MiB, DisableLimit: true})
	var m Module
	m.Memory(8*16, 0)
	handler(&m, Loop(Br(0)), Const64(0))
	load(t, r, "f", m.Bytes(), perigee.Limits{Timeout: perigee.Duration(500 * time.Millisecond)})
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			_, err := r.Invoke(t.Context(), "f", patientWriter{httptest.NewRecorder()}, get("/"), nil)
			if guest, ok := errors.AsType[*runtime.GuestError](err); !ok || guest.Kind != runtime.GuestDeadline {
				t.Errorf("the request did not run: %v", err)
			}
		})
	}
	wg.Wait()
}

func TestModuleDoesNotSilentlyLoseItsSnapshotForLackOfMemory(t *testing.T) {
	r := open(t, runtime.Config{MemoryBudget: 32 * perigee.MiB, DisableLimit: true})
	filling := func(mib int) []byte {
		var m Module
		m.Memory(mib*16, 0)
		m.Export("_initialize", 0, m.Func(":", 0, Const(0), Const(1), Const(mib<<20), 0xfc, 11, 0))
		handler(&m, Const64(1))
		return m.Bytes()
	}
	load(t, r, "large", filling(14), perigee.Limits{})
	if warning := r.StartWarning("large"); !strings.Contains(warning, "too much of the node's memory") {
		t.Errorf("a module whose snapshot never fits has the warning %q", warning)
	}
	load(t, r, "first", filling(10), perigee.Limits{})
	load(t, r, "second", filling(10), perigee.Limits{})
	if err := r.Load(t.Context(), "late", runtime.Spec{Function: "late", Wasm: filling(8)}); err == nil || !strings.Contains(err.Error(), "too busy") {
		t.Errorf("load on a full node: %v", err)
	}
}
