package sandbox_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// developmentConfig returns a configuration whose directory is deleted with the test. It lies in that of another service,
// because only a service can delete the files of subordinate IDs.
func developmentConfig(t *testing.T) sandbox.Config {
	dir := filepath.Join(filepath.Dir(sandboxtest.StartService(t).Socket), "n")
	return sandbox.Config{Socket: dir + "/s", Dir: dir, Development: true, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
}

func startService(t *testing.T, config sandbox.Config) *sandbox.Service {
	t.Helper()
	service, err := sandbox.Start(t.Context(), config)
	must(t, err)
	t.Cleanup(func() { service.Close() })
	return service
}

func TestKilledServiceEndsItsContainersAndKeepsItsLayers(t *testing.T) {
	config := developmentConfig(t)
	service := startService(t, config)
	_, err := sandbox.Start(t.Context(), config)
	wantError(t, err, "another sandbox service uses the directory")
	c := sandbox.NewClient(config.Socket, "node")
	layer, sent := counted(sandboxtest.Layer(t, file("file", "content")))
	spec := sandbox.Spec{Layers: []sandbox.Layer{layer}}
	p := sandboxtest.NewProbe(t, c, spec, "trap").Ready()

	must(t, syscall.Kill(service.PID(), syscall.SIGKILL))
	if exit := p.Wait(); !errors.Is(exit.Err, sandbox.ErrUnavailable) { // Wait returns once no process has the output open
		t.Errorf("exit = %s", exit)
	}
	wantError(t, service.Close(), "killed")
	wantError(t, c.Check(t.Context()), "systemctl enable --now perigee-sandbox")

	startService(t, config)
	must(t, sandbox.NewClient(config.Socket, "other node").Retain(t.Context(), nil))
	wantLines(t, sandboxtest.NewProbe(t, c, spec, "cat /file").Run(), "content")
	if sent.Load() != 1 {
		t.Errorf("the layer was sent %d times", sent.Load())
	}
}

func TestServiceKeepsALayerWhileAnOwnerOrInstanceNeedsIt(t *testing.T) {
	service := sandboxtest.StartService(t)
	dir := filepath.Dir(service.Socket)
	a, b := sandbox.NewClient(service.Socket, "a"), sandbox.NewClient(service.Socket, "b")
	layers := []sandbox.Layer{sandboxtest.Layer(t, file("marker", ""))}
	stored := func() bool {
		found, _ := filepath.Glob(dir + "/*/*/marker")
		return len(found) > 0
	}
	retain := func(c *sandbox.Client, want bool, keep ...perigee.Digest) {
		t.Helper()
		must(t, c.Retain(t.Context(), keep))
		if stored() != want {
			t.Fatalf("layer stored = %t", !want)
		}
	}
	must(t, errors.Join(a.Unpack(t.Context(), layers), b.Unpack(t.Context(), layers)))
	retain(a, true)
	retain(b, true, layers[0].Digest)
	retain(b, false)

	p := sandboxtest.NewProbe(t, a, sandbox.Spec{Layers: layers})
	retain(a, true)
	p.Close()
	poll.Within(t, sandboxtest.Timeout, "the layer is deleted after its last instance", func() bool { return !stored() })

	must(t, a.Unpack(t.Context(), layers))
	owners, _ := filepath.Glob(dir + "/*/owners/*")
	for _, owner := range owners {
		must(t, os.Chtimes(owner, time.Time{}, time.Now().AddDate(0, 0, -8)))
	}
	retain(b, false)

	must(t, a.Unpack(t.Context(), layers))
	must(t, service.Close())
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the development service left its directory: %v", err)
	}
}

func TestServiceLeaksNoDescriptorsOrChildren(t *testing.T) {
	service := sandboxtest.StartService(t)
	c := sandbox.NewClient(service.Socket, "node")
	descriptors := func() int {
		entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", service.PID()))
		must(t, err)
		return len(entries)
	}
	before := descriptors()
	for range 3 {
		sandboxtest.NewProbe(t, c, sandbox.Spec{}, "spawn sleep", "trap").Ready().Close()
		failing := sandboxtest.NewProbe(t, c, sandbox.Spec{Dir: "/bin/probe", Stderr: io.Discard})
		wantError(t, failing.Start(t.Context()), "not a directory")
		failing.Close()
	}
	poll.Within(t, sandboxtest.Timeout, "the service is alone in its namespace", func() bool {
		processes, _ := filepath.Glob(fmt.Sprintf("/proc/%d/root/proc/[0-9]*", service.PID()))
		return len(processes) == 1 && descriptors() <= before
	})
}

func TestServiceNamesWhatIsWrongWithItsRuntime(t *testing.T) {
	config := developmentConfig(t)
	broken := filepath.Join(t.TempDir(), "runc")
	must(t, os.Symlink("/bin/false", broken))
	for runtime, want := range map[string]string{
		"docker":             "use runc, crun or runsc",
		config.Dir + "/crun": "apt install crun",
		broken:               "cannot run containers: runc: exit status",
	} {
		config.Runtime = runtime
		_, err := sandbox.Start(t.Context(), config)
		wantError(t, err, want)
	}
}

func BenchmarkEmptyContainer(b *testing.B) {
	c := sandbox.NewClient(sandboxtest.Start(b), "node")
	for b.Loop() {
		must(b, c.Check(b.Context()))
	}
}

func BenchmarkInboundConnection(b *testing.B) {
	p := sandboxtest.NewProbe(b, sandbox.NewClient(sandboxtest.Start(b), "node"), sandbox.Spec{}, "serve :80").Ready()
	for b.Loop() {
		conn, err := p.Dial(b.Context(), 80)
		must(b, err)
		_, err = io.ReadAll(conn)
		must(b, errors.Join(err, conn.Close()))
	}
}
