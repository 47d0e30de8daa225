package processtest

import (
	_ "embed"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/v8test"
)

//go:embed testdata/tmp.js
var tmpScript string

// inPlainWorkerd returns the response of tmpScript without the node's modules around it, and thus with workerd's own /tmp.
func inPlainWorkerd(t *testing.T, path string) string {
	const config = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (services = [(name = "app", worker = (
  modules = [(name = "main.js", esModule = embed "main.js"), (name = "tmp.js", esModule = embed "tmp.js")],
  compatibilityDate = "2026-12-01",
))]);`
	main := fmt.Sprintf(`import program from './tmp.js';
globalThis.require = (name) => process.getBuiltinModule(name);
globalThis.fetch = async () => new Response();
export default { async test() {
  const response = await program.fetch(new Request('http://app.test%s'));
  console.log('response:' + await response.text());
} };`, path)

	cmd := exec.CommandContext(t.Context(), need.Tool(t, "workerd"), "test", "config.capnp")
	cmd.Dir = t.TempDir()
	for name, content := range map[string]string{"config.capnp": config, "main.js": main, "tmp.js": tmpScript} {
		if err := os.WriteFile(filepath.Join(cmd.Dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	var log strings.Builder
	cmd.Stderr = &log
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, &log)
	}
	_, response, _ := strings.Cut(string(out), "response:")
	return strings.TrimSuffix(response, "\n")
}

func TestEachRequestOnV8HasItsOwnTmp(t *testing.T) {
	t.Parallel()
	want := inPlainWorkerd(t, "/all?NAME")
	if !strings.Contains(want, "stream=NAME") {
		t.Fatalf("the reference is %s", want)
	}

	const visitors = 20
	var writing, clients sync.WaitGroup
	writing.Add(visitors)
	haveWritten := make(chan struct{})
	program := v8test.Start(t, tmpScript, func(_ http.ResponseWriter, r *http.Request) {
		writing.Done()
		select {
		case <-haveWritten:
		case <-r.Context().Done():
		}
	})

	for i := range visitors {
		clients.Go(func() {
			name := fmt.Sprint("visitor", i)
			if got := strings.ReplaceAll(program.Get(t.Context(), "/all?"+name), name, "NAME"); got != want {
				t.Errorf("%s got\n%s\nwant\n%s", name, got, want)
			}
		})
	}
	go func() {
		writing.Wait()
		close(haveWritten)
	}()
	clients.Wait()
}

func TestTmpOnV8AtTheEdgesOfARequest(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, tmpScript, echoPath)
	for path, want := range map[string]string{
		"/letter?Ann":     "Dear Ann",
		"/letter?Bob":     "Dear Bob",
		"/pull?Ann":       "Dear Ann",
		"/generator?Bob":  "Dear Bob",
		"/lostStream?Ann": "Ann",
		"/lostPath":       "EACCES,/tmp belongs to a request",
		"/escape":         "EPERM,a link cannot point to /",
	} {
		if got := program.Get(t.Context(), path); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}

func TestTmpOnV8LastsUntilTheBackgroundWorkEnds(t *testing.T) {
	t.Parallel()
	resume, read := make(chan struct{}), make(chan string, 1)
	program := v8test.Start(t, tmpScript, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/wait" {
			read <- r.URL.Path
			return
		}
		select {
		case <-resume:
		case <-r.Context().Done():
		}
	})

	program.Get(t.Context(), "/background?Ann")
	if got := program.Get(t.Context(), "/descriptor"); got != "3" {
		t.Errorf("during the work, the open file has the size %s", got)
	}
	close(resume)

	awaitV8(t, "the file to close", func() bool { return strings.HasPrefix(program.Get(t.Context(), "/descriptor"), "EBADF") })
	if len(read) == 0 || <-read != "/read/Ann" {
		t.Error("the background work has not read its file")
	}
	if got := program.Get(t.Context(), "/lateRead"); !strings.Contains(got, "pass the work to ctx.waitUntil") {
		t.Errorf("after the request, a read got %q", got)
	}
}
