// Package sandboxtest starts sandbox services for tests, and builds layers for them.
package sandboxtest

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// Need skips a test on a machine that cannot run containers. It does not ask the service, so that a fault in the service
// fails the test.
func Need(t testing.TB) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("needs kernel support: containers need Linux")
	}
	need.Tool(t, "runc")
	need.Tool(t, "tini-static")
	output, err := exec.Command(need.Tool(t, "unshare"), "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "true").CombinedOutput()
	if err != nil {
		t.Skipf("needs kernel support: user namespaces: %s", output)
	}
}

// Start returns the socket of a development service that stops with the test. If PERIGEE_TEST_SANDBOX is set, it returns
// that socket instead, so that the same tests can check an installed service.
func Start(t testing.TB) (socket string) {
	t.Helper()
	if socket := os.Getenv("PERIGEE_TEST_SANDBOX"); socket != "" {
		return socket
	}
	return StartService(t).Socket
}

// StartService starts a development service that stops with the test.
func StartService(t testing.TB) *sandbox.Service {
	t.Helper()
	Need(t)
	service, err := sandbox.StartDevelopment(t.Context(), slog.New(slog.NewTextHandler(t.Output(), nil)))
	if err != nil && (strings.Contains(err.Error(), "modprobe") || strings.Contains(err.Error(), "need Linux")) {
		t.Skipf("needs kernel support: %v", err)
	} else if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { service.Close() })
	return service
}

// Entry is an entry of a layer. Its mode defaults to 0755.
type Entry struct {
	tar.Header
	Content string
}

// File returns the entry of a regular file.
func File(name, content string) Entry { return Entry{tar.Header{Name: name}, content} }

// Layer packs entries into a layer.
func Layer(t testing.TB, entries ...Entry) sandbox.Layer {
	t.Helper()
	var plain bytes.Buffer
	w := tar.NewWriter(&plain)
	for _, e := range entries {
		e.Size, e.Mode = int64(len(e.Content)), cmp.Or(e.Mode, 0o755)
		headerErr := w.WriteHeader(&e.Header)
		_, err := io.WriteString(w, e.Content)
		if err := cmp.Or(headerErr, err); err != nil {
			t.Fatal(err)
		}
	}
	w.Close()
	var packed bytes.Buffer
	compressor, _ := gzip.NewWriterLevel(&packed, gzip.NoCompression)
	compressor.Write(plain.Bytes())
	compressor.Close()
	return sandbox.Layer{
		Digest:   digest.Sum(packed.Bytes()),
		Unpacked: int64(plain.Len()),
		Open:     func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(packed.Bytes())), nil },
	}
}
