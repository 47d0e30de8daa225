package debugreport

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func TestAbsolutePathsLoseTheirDirectories(t *testing.T) {
	for text, want := range map[string]string{
		"/home/alice/acme corp/perigee":  "perigee",
		`C:\Users\alice\perigee.exe`:     "perigee.exe",
		"C:/Users/alice/src/node.go":     "node.go",
		"net/http.(*Server).Serve":       "net/http.(*Server).Serve",
		"github.com/quic-go/conn/run.go": "github.com/quic-go/conn/run.go",

		"#\t0x1\tnet/http.Serve+0x2\t\t/home/alice/go/server.go:7\n#\t0x3\tos/exec.Run+0x4\t/opt/acme/exec.go:9\n": "#\t0x1\tnet/http.Serve+0x2\t\tserver.go:7\n#\t0x3\tos/exec.Run+0x4\texec.go:9\n",
	} {
		if got := string(withoutDirs([]byte(text))); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}

func TestProfilesDoNotNameTheDirectoryOfTheProgram(t *testing.T) {
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	report, err := (&Collector{Metrics: prometheus.NewRegistry()}).Collect(t.Context(), time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}

	for name, profile := range map[string][]byte{"cpu": report.CPU, "heap": report.Heap, "goroutines": report.Goroutines} {
		r, err := gzip.NewReader(bytes.NewReader(profile))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		content, err := io.ReadAll(r)
		if err != nil || len(content) == 0 || bytes.Contains(content, []byte(filepath.Dir(program))) {
			t.Errorf("%s: got %q, %v", name, content, err)
		}
	}
}
