package queue

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// The official JavaScript SDK sends events through a queue and parses the deliveries.
func TestCloudEventsSDKSendsMessagesAndParsesDeliveries(t *testing.T) {
	need.Long(t)
	need.Toolchain(t, "node")
	delivered := make(chan *http.Request, 1)
	w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) { delivered <- r },
		perigee.Trigger{Queue: "one"}, perigee.Trigger{Queue: "many", Batch: 10})
	runner, _ := w.start()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if resp := runner.Accept(r, "digest", r.URL.Path[1:]); resp.StatusCode != http.StatusAccepted {
			copyResponse(w, resp)
			return
		}
		select {
		case got := <-delivered:
			maps.Copy(w.Header(), got.Header)
			_, _ = io.Copy(w, got.Body)
		case <-r.Context().Done():
		}
	}))
	defer server.Close()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", ".", "cloudevents@10.0.0"},
		{"node", "cloudevents.mjs", server.URL},
	} {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
	}
}
