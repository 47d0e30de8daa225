package runtime_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
	"github.com/perigee-edge/perigee/runtime/snapshot"
)

// The output of `perigee build` must run as a function, and also under wasmtime if that is installed.
func TestBuiltComponentRunsAsFunctionAndUnderWasmtime(t *testing.T) {
	need.Long(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	js, err := engine.PortableJavaScript()
	if err != nil {
		t.Fatal(err)
	}
	script := `
		let asked = 0;
		const answer = async (q) => new Response(++asked + q.method + new URL(q.url).pathname + (await q.text()));
		addEventListener('fetch', (e) => e.respondWith(answer(e.request)));
	`
	wasm, err := snapshot.Take(t.Context(), js, engine.WithGeneratedFiles(fstest.MapFS{"source.js": {Data: []byte(script)}}, nil), t.Output())
	if err != nil {
		t.Fatal(err)
	}
	const want = "1POST/pathsent"
	load(t, r, "built", wasm, perigee.Limits{})
	for range 2 {
		w, _, err := invoke(t, r, "built", httptest.NewRequest(http.MethodPost, "/path", strings.NewReader("sent")))
		if err != nil || w.Body.String() != want {
			t.Fatalf("%d %q, %v; want %q", w.Code, w.Body, err, want)
		}
	}
	t.Run("wasmtime", func(t *testing.T) {
		url := serveWasmtime(t, wasm)
		for range 2 {
			resp, err := http.Post(url+"path", "", strings.NewReader("sent"))
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || string(got) != want {
				t.Fatalf("%s %q, %v; want %q", resp.Status, got, err, want)
			}
		}
	})
}

func TestBuiltComponentPassesNoPartForTheWhole(t *testing.T) {
	need.Long(t)
	js, err := engine.PortableJavaScript()
	if err != nil {
		t.Fatal(err)
	}
	spec := javaScriptSpec(t, `
		const through = (bytes, codec) => new Response(new Response(bytes).body.pipeThrough(codec)).bytes();
		async function* parts(fails) {
			yield new Uint8Array(3);
			await new Promise((resolve) => setTimeout(resolve, 50));
			if (fails) throw new Error('the source has failed');
		}
		export default async ({ url }) => {
			const format = /gzip$|deflate$/.exec(url)?.[0];
			if (!format) return new Response(ReadableStream.from(parts(url.endsWith('/fails'))));
			const whole = await through('hello '.repeat(100), new CompressionStream(format));
			const accepted = [];
			for (let end = 0; end <= whole.length; end++) {
				await through(whole.slice(0, end), new DecompressionStream(format)).then(() => accepted.push(whole.length - end), () => {});
			}
			return new Response(accepted.join());
		};`, source.Options{})
	wasm, err := snapshot.Take(t.Context(), js, spec.Program.Files, t.Output())
	if err != nil {
		t.Fatal(err)
	}

	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	load(t, r, "built", wasm, perigee.Limits{Fuel: 1e11})
	for path, want := range map[string]string{"/gzip": "0", "/deflate": "0", "/ends": "\x00\x00\x00"} {
		if w, _, err := invoke(t, r, "built", get(path)); err != nil || w.Body.String() != want {
			t.Errorf("%s: got %q, %v, want %q", path, w.Body, err, want)
		}
	}
	if w, _, err := invoke(t, r, "built", get("/fails")); err == nil {
		t.Errorf("a failed stream has ended as the whole body %q", w.Body)
	}
}

// serveWasmtime serves a component with wasmtime and returns its address. It uses the binary from `make bin/wasmtime`
// or from PATH.
func serveWasmtime(t *testing.T, wasm []byte) (url string) {
	path, err := exec.LookPath(filepath.Join("..", "bin", "wasmtime"))
	if err != nil {
		if path, err = exec.LookPath("wasmtime"); err != nil {
			t.Skip("needs wasmtime: run `make toolchains test-all`")
		}
	}
	file := filepath.Join(t.TempDir(), "built.wasm")
	if err := os.WriteFile(file, wasm, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	c := exec.CommandContext(ctx, path, "serve", "-C", "compiler=winch", "-S", "cli", "--addr", "127.0.0.1:0", file)
	says, err := c.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = c.Wait() // the error only says that it was killed
	})
	lines := bufio.NewScanner(says)
	for lines.Scan() {
		if _, url, ok := strings.Cut(lines.Text(), "Serving HTTP on "); ok {
			return url
		}
		t.Log(lines.Text())
	}
	t.Fatal("wasmtime does not serve")
	return ""
}
