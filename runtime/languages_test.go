package runtime_test

import (
	"log/slog"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
)

// asked is a request with its expected status and a part of the expected body.
type asked struct {
	method, path, body string
	status             int
	want               string
}

// Each example is built with the command in its manifest.
func TestExamplesInOtherLanguagesBuildAndRespond(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and compiles the engines of two languages")
	}
	lines := strings.Repeat("a line\n", 9000)
	shop := []asked{{"GET", "/items", "", 200, "lamp"}, {"POST", "/echo", lines, 200, lines}, {"GET", "/nothing", "", 404, "error"}}
	r := open(t, runtime.Config{Logger: slog.New(slog.DiscardHandler)})
	for name, example := range map[string]struct {
		tools []string
		asked []asked
	}{
		"rust": {[]string{"rust"}, shop}, "c": {[]string{"c", "wasm-tools"}, shop},
		"js": {[]string{"node"}, shop}, "python": {[]string{"componentize-py"}, shop},
		"java": {[]string{"java"}, []asked{{"POST", "/a", "five!", 200, `{"path":"/a","sent":5}`}}},
		"ruby": {[]string{"node"}, []asked{{"POST", "/a", "five!", 200, `"path":"/a","sent":5}`}}},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "ruby" && os.Getenv("PERIGEE_RUBY") == "" {
				t.Skip("very long test: run `PERIGEE_RUBY=1 make test-all`")
			}
			need.Long(t)
			if name != "rust" && name != "c" { // each build of the others includes a whole runtime
				need.VeryLong(t)
			}
			need.Toolchain(t, example.tools...)
			dir := filepath.Join("../examples", name)
			m, err := bundle.LoadManifest(dir)
			if err != nil {
				t.Fatal(err)
			}
			inputs.Tree(t, dir)
			inputs.Tree(t, "../examples/wit")
			c := exec.Command("sh", "-c", m.Build)
			c.Dir = dir
			if out, err := c.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", m.Build, err, out)
			}
			wasm, err := os.ReadFile(filepath.Join(dir, m.Wasm))
			if err != nil {
				t.Fatal(err)
			}
			id := perigee.RevisionID(name)
			spec := runtime.Spec{Function: name, Wasm: wasm, Limits: perigee.Limits{Memory: m.Limits.Memory}}
			if m.Files != "" {
				spec.Files = os.DirFS(filepath.Join(dir, m.Files))
			}
			if err := r.Load(t.Context(), id, spec); err != nil {
				t.Fatal(err)
			}
			for _, tt := range example.asked {
				w, _, err := invoke(t, r, id, httptest.NewRequest(tt.method, tt.path, strings.NewReader(tt.body)))
				if err != nil || w.Code != tt.status || !strings.Contains(w.Body.String(), tt.want) {
					t.Errorf("%s %s: %d %.200q, %v", tt.method, tt.path, w.Code, w.Body, err)
				}
			}
		})
	}
}
