package runtime_test

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

func TestWarmUpRunsExactlyTheListedPaths(t *testing.T) {
	for file, script := range map[string]string{
		"app.js": `const seen = new Set(); export default (r) => new Response([...seen.add(new URL(r.url).pathname)].join(' '))`,
		"app.py": "seen = {}\ndef handler(request):\n    seen[request.path] = True\n    return ' '.join(seen)\n",
	} {
		t.Run(file, func(t *testing.T) {
			if source.IsPython(file) {
				enginetest.Python(t)
			}
			r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
			for _, warm := range [][]string{nil, {"/a", "/b"}} {
				if err := r.Reload(t.Context(), "f", programSpec(t, file, script, source.Options{Warm: warm}, nil)); err != nil {
					t.Fatal(err)
				}
				w, _, err := invoke(t, r, "f", get("/real"))
				if want := strings.Join(append(warm, "/real"), " "); err != nil || w.Body.String() != want {
					t.Errorf("got %q, %v; want %q", w.Body, err, want)
				}
			}
		})
	}
}

func TestWarmUpFailureNamesThePath(t *testing.T) {
	for file, script := range map[string]string{
		"app.js": `let n = 0; export default (r) => new Response(String(++n), { status: JSON.parse(new URL(r.url).pathname.slice(1)) })`,
		"app.py": "from perigee import Response\nn = []\ndef handler(request):\n    n.append(1)\n    return Response(str(len(n)), status=int(request.path[1:]))\n",
	} {
		t.Run(file, func(t *testing.T) {
			if source.IsPython(file) {
				enginetest.Python(t)
			}
			r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
			if err := r.Load(t.Context(), "f", programSpec(t, file, script, source.Options{Warm: []string{"/500"}}, nil)); err != nil {
				t.Fatal(err)
			}
			if got, want := r.StartWarning("f"), `the warm-up request GET /500 got status 500: check the path in "warm"`; got != want {
				t.Errorf("got warning %q, want %q", got, want)
			}
			if w, _, err := invoke(t, r, "f", get("/200")); err != nil || w.Body.String() != "2" {
				t.Errorf("got request number %q, %v; want 2, because a failed warm-up request is not repeated", w.Body, err)
			}
			err := r.Load(t.Context(), "g", programSpec(t, file, script, source.Options{Warm: []string{"/200", "/throws"}}, nil))
			if want := "the warm-up request GET /throws failed"; err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		})
	}
}

// TestPythonRequestsAndResponsesCrossHostBoundaryIntact checks the encoding of requests and responses in http.head and
// http.send.
func TestPythonRequestsAndResponsesCrossHostBoundaryIntact(t *testing.T) {
	enginetest.Python(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	err := r.Load(t.Context(), "f", programSpec(t, "app.py", `
HEADERS = {'/line-feed': ('X-A', 'b\nX-Injected\nc'), '/return': ('X-A', 'b\rc'), '/name': ('X A', 'b')}
def app(environ, start_response):
    start_response('200 OK', [('Set-Cookie', 'a=1'), HEADERS.get(environ['PATH_INFO'], ('Set-Cookie', environ['HTTP_X_ECHO']))])
    return [b'x' * 200_000]
`, source.Options{}, nil))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/", "/line-feed", "/return", "/name"} {
		req := get(path)
		req.Header["X-Echo"] = []string{"caf\xe9", "", "b"}
		w, _, err := invoke(t, r, "f", req)
		status, size, cookies := 500, 0, ""
		if path == "/" {
			status, size, cookies = 200, 200_000, "a=1|caf\xe9,,b"
		}
		if got := strings.Join(w.Header()["Set-Cookie"], "|"); err != nil || w.Code != status || w.Body.Len() != size || got != cookies {
			t.Errorf("%s: got status %d, %d bytes and cookies %q, %v; want %d, %d and %q", path, w.Code, w.Body.Len(), got, err, status, size, cookies)
		}
	}
}
