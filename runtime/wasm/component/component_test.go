package component

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func everything(string, string) bool { return true }

// TestLinkProducesCoreModuleAndListsMissingImports checks the unversioned imports, the exports and the list of imports
// that are not provided.
func TestLinkProducesCoreModuleAndListsMissingImports(t *testing.T) {
	b := wasmtest.AnswerComponent("hello")
	l, err := Link(b, func(iface, name string) bool { return !strings.Contains(name, "finish") })
	if err != nil {
		t.Fatal(err)
	}
	m, err := wasmbin.Check(l.Module)
	if err != nil {
		t.Fatal(err)
	}
	var imports, exports []string
	for _, im := range m.Imports {
		imports = append(imports, im.Module+"#"+im.Name)
	}
	for _, e := range m.Exports {
		exports = append(exports, e.Name)
	}
	slices.Sort(exports)
	if len(imports) != 7 || !slices.Contains(imports, "wasi:http/types#[constructor]fields") {
		t.Errorf("imports %q", imports)
	}
	if !slices.Equal(exports, []string{ReallocExport, HandleExport, MemoryExport}) {
		t.Errorf("exports %q", exports)
	}
	if !slices.Equal(l.MissingImports, []string{"wasi:http/types#[static]outgoing-body.finish"}) {
		t.Errorf("missing %q", l.MissingImports)
	}
}

func TestLinkErrorNamesRuleThatUnsupportedComponentBreaks(t *testing.T) {
	good := string(wasmtest.AnswerComponent("hello"))
	replace := func(old, new string) []byte {
		if !strings.Contains(good, old) {
			t.Fatalf("there is no %q", old)
		}
		return []byte(strings.ReplaceAll(good, old, new))
	}
	for name, tt := range map[string]struct {
		b     []byte
		rule  string
		words string
	}{
		"no component":         {[]byte(wasmtest.Preamble), "component", ""},
		"another export":       {replace("http/incoming-handler@0.2.0", "http/incoming-hurdler@0.2.0"), "handler", "wasi:http/incoming-hurdler@0.2.0"},
		"0.2's handler as 0.3": {replace("handler@0.2.0", "handler@0.3.0"), "handler", "wasi:http/handler@0.3"},
		"draft of 0.3":         {wasmtest.Component(&wasmtest.Module{}, [2]string{"wasi:http/types@0.3.0-rc-2025-09-16", "f"}), "wasi-0.3", "rc-2025-09-16"},
		"UTF-16":               {replace("\x03\x00\x03\x00\x04\x00", "\x03\x01\x03\x00\x04\x00"), "encoding", "UTF-8"},
		"threads":              {wasmtest.Cat(good, wasmtest.Section(8, 1, 0x26)), "async", "threads"},
		"cut":                  {[]byte(good[:len(good)-9]), "", ""},
	} {
		_, err := Link(tt.b, everything)
		var e *wasmbin.Error
		if !errors.As(err, &e) || (tt.rule != "" && e.Rule != tt.rule) || !strings.Contains(e.Detail, tt.words) {
			t.Errorf("%s: %v; want %s with %q", name, err, tt.rule, tt.words)
		}
	}
}

func TestLinksComponentsFromRealToolchains(t *testing.T) {
	dir := need.Conformance(t)
	files, err := filepath.Glob(filepath.Join(dir, "components", "*.wasm"))
	if err != nil || len(files) < 7 {
		t.Fatalf("%d components, %v", len(files), err)
	}
	for _, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		l, err := Link(b, everything)
		if err != nil {
			t.Errorf("%s: %v", filepath.Base(name), err)
			continue
		}
		if w, err := wasmbin.RewriteLinked(l.Module); err != nil || !w.Restorable() {
			t.Errorf("%s: restorable %v, %v", filepath.Base(name), w != nil && w.Restorable(), err)
		}
	}
}

// TestLinkDoesNotPanicOnCorruptInput links files in which a few random bytes were changed.
func TestLinkDoesNotPanicOnCorruptInput(t *testing.T) {
	good := wasmtest.AnswerComponent("hello")
	random := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		b := slices.Clone(good)
		for range 1 + random.IntN(3) {
			b[8+random.IntN(len(b)-8)] = byte(random.IntN(256))
		}
		linkAny(t, b)
	}
}

// FuzzLink links arbitrary files.
func FuzzLink(f *testing.F) {
	f.Add(wasmtest.AnswerComponent("hello"))
	f.Add(wasmtest.WASI3Script(wasmtest.Respond))
	f.Fuzz(linkAny)
}

// linkAny checks that a file does not crash the linker, and that any output is a valid module.
func linkAny(t *testing.T, b []byte) {
	if outline, _, err := Outline(b); err == nil {
		_, _ = Link(outline, everything)
	}
	l, err := Link(b, func(_, name string) bool { return len(name)%5 > 0 })
	if err != nil {
		return
	}
	var e *wasmbin.Error
	if _, err := wasmbin.Check(l.Module); errors.As(err, &e) && slices.Contains([]string{"truncated", "section", "leb128", "index"}, e.Rule) {
		t.Errorf("the result is no module: %v", err)
	}
}
