package node_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/freeport"
)

// startCollector returns the URL to which nodes export the spans for sink. If PERIGEE_ROTEL names the program of
// the Rotel collector, that receives them and passes them on.
func startCollector(t *testing.T, sink http.Handler) string {
	server := httptest.NewServer(sink)
	t.Cleanup(server.Close)
	program := os.Getenv("PERIGEE_ROTEL")
	if program == "" {
		return server.URL
	}

	address, err := freeport.Addr("127.0.0.1")
	noError(t, err)
	collector := exec.Command(program, "start",
		"--otlp-http-endpoint", address, "--otlp-grpc-endpoint", "127.0.0.1:0",
		"--otlp-exporter-endpoint", server.URL, "--otlp-exporter-protocol", "http")
	collector.Env = []string{} // its variables can name other destinations
	collector.Stderr = t.Output()
	noError(t, collector.Start())
	t.Cleanup(func() {
		_ = collector.Process.Kill() // it may have exited
		_ = collector.Wait()         // the error is the signal
	})

	eventually(t, time.Minute, "the collector listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return "http://" + address
}
