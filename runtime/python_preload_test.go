package runtime_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// TestPythonDiscardsPreloadedModuleThatUsesNetworkTimeOrRandomness relies on certifi being preloaded for httpx. The
// module also changes another one, which only a new start can undo.
func TestPythonDiscardsPreloadedModuleThatUsesNetworkTimeOrRandomness(t *testing.T) {
	need.Long(t)
	e := enginetest.Python(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for reason, code := range map[string]string{
		"":                "",
		"the network":     "import urllib.request\ntry: urllib.request.urlopen('http://127.0.0.1:1/')\nexcept OSError: pass",
		"the time of day": "import datetime\ndatetime.date.today()",
		"random values":   "import uuid\nuuid.uuid4()",
	} {
		dir := t.TempDir()
		for name, text := range map[string]string{
			"app.py": "import httpx\ndef handler(request): return httpx.state", "httpx.py": "state = 'untouched'", "certifi.py": "import httpx\nhttpx.state = 'preloaded'\n" + code,
		} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		p, err := source.Bundle(dir, "app.py", source.Options{})
		if err != nil {
			t.Fatal(err)
		}
		id := perigee.RevisionID("py " + reason)
		if err := r.Load(t.Context(), id, runtime.Spec{
			Function: "py", Digest: digest.Sum([]byte(code)), Limits: perigee.Limits{Memory: perigee.DefaultMemory},
			Program: &runtime.Program{
				Engine: e.Digest, Component: func(context.Context) ([]byte, error) { return e.Component() },
				Files: engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), nil),
			},
		}); err != nil {
			t.Fatal(err)
		}
		w, _, err := invoke(t, r, id, get("/"))
		want, warning := "untouched", r.StartWarning(id)
		if reason == "" {
			want = "preloaded"
		}
		if err != nil || w.Body.String() != want || !strings.Contains(warning, reason) || (reason == "" && warning != "") {
			t.Errorf("%q: body %q, want %q; warning %q; %v", reason, w.Body, want, warning, err)
		}
	}
}
