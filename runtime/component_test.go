package runtime_test

import (
	"errors"
	"io"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// A component responds and resumes from its image. A second program from the same toolchain, which differs only in its
// data, is not compiled again.
func TestComponentsThatDifferOnlyInDataShareCompiledCode(t *testing.T) {
	dir := t.TempDir()
	r := open(t, runtime.Config{Dir: dir})
	for i, text := range []string{"good day", "good one", "good day"} {
		id := perigee.RevisionID(strconv.Itoa(i))
		wasm := wasmtest.AnswerComponent(text)
		report, err := r.Admit(t.Context(), digest.Sum(wasm), wasm)
		if err != nil || report.ABI != runtime.ABIComponent || (i == 1 && report.Compile != 0) {
			t.Errorf("%s: %+v, %v", text, report, err)
		}
		load(t, r, id, wasm, perigee.Limits{})
		for range 3 {
			w, usage, err := invoke(t, r, id, get("/"))
			if err != nil || w.Body.String() != text || usage.Start == runtime.StartFresh {
				t.Errorf("%q, %+v, %v; want %q", w.Body, usage, err, text)
			}
		}
	}
	err := r.Load(t.Context(), "fresh", runtime.Spec{Function: "fresh", Wasm: wasmtest.AnswerComponent("good day"), Isolation: "fresh"})
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if w, usage, err := invoke(t, r, "fresh", get("/")); err != nil || w.Body.String() != "good day" || usage.Start != runtime.StartFresh {
			t.Errorf("restarted: %q, %+v, %v", w.Body, usage, err)
		}
	}
	err = r.Load(t.Context(), "shared", runtime.Spec{Function: "shared", Wasm: wasmtest.AnswerComponent("good day"), Isolation: "shared"})
	if no := (*runtime.ErrRefused)(nil); !errors.As(err, &no) || no.Rule != "isolation" {
		t.Errorf("shared instances: %v", err)
	}
	linked, err := filepath.Glob(filepath.Join(dir, "modules", "*.linked"))
	if err != nil || len(linked) != 2 {
		t.Errorf("%q, %v; want what two components are linked into", linked, err)
	}
	for _, name := range linked { // flip one bit in each file
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		b[len(b)/2] ^= 1
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	load(t, r, "again", wasmtest.AnswerComponent("good one"), perigee.Limits{})
	if w, _, err := invoke(t, r, "again", get("/")); err != nil || w.Body.String() != "good one" {
		t.Errorf("with damaged files: %q, %v", w.Body, err)
	}
	if code, err := filepath.Glob(filepath.Join(dir, "code", "*", "*")); err != nil || len(code) != 1 {
		t.Errorf("compiled code %q, %v; want one file", code, err)
	}
}

// The components are written in C, Rust and JavaScript. Each must respond as on other runtimes, and every request must
// behave like the first.
func TestThirdPartyComponentsRespondAsOnOtherRuntimes(t *testing.T) {
	need.LongOrRace(t)
	dir := filepath.Join(conformance(t), "components")
	expected, err := os.ReadFile(filepath.Join(dir, "expected.tsv"))
	if err != nil {
		t.Fatal(err)
	}
	r := open(t, runtime.Config{Logger: slog.New(slog.DiscardHandler)})
	failed, asked := 0, 0
	for line := range strings.Lines(string(expected)) {
		want := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if strings.HasPrefix(line, "#") || len(want) != 7 {
			continue
		}
		name, id := want[0], perigee.RevisionID(want[0])
		if testing.Short() && strings.Contains(name, "js") {
			continue // compiling takes minutes under the race detector
		}
		if _, loaded := r.Stats(id); !loaded {
			wasm, err := os.ReadFile(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			load(t, r, id, wasm, perigee.Limits{})
		}
		body := io.Reader(nil)
		if want[3] != "-" {
			body = strings.NewReader(want[3])
		}
		req := httptest.NewRequest(want[1], want[2], body)
		if body != nil {
			req.Header.Set("Content-Type", "application/json")
		}
		w, usage, err := invoke(t, r, id, req)
		got := []string{strconv.Itoa(w.Code), w.Header().Get("Content-Type"), strings.ReplaceAll(w.Body.String(), "\n", "~")}
		asked++
		if err != nil || usage.Start == runtime.StartFresh || got[0] != want[4] || got[2] != want[6] || (want[5] != "" && got[1] != want[5]) {
			failed++
			t.Errorf("%s: %s %s: %q, %v; want %q", name, want[1], want[2], got, err, want[4:])
		}
	}
	t.Logf("outside_failed %d of %d", failed, asked)
	if asked < 8 {
		t.Errorf("%d requests were expected", asked)
	}
}
