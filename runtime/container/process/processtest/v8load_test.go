package processtest

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/perigee-edge/perigee"
)

// startSmallV8Node starts a node with the default containers.memory of a machine with 2 GiB.
func startSmallV8Node(t *testing.T) cluster {
	if os.Getenv("PERIGEE_V8_MEMORY") == "" {
		t.Skip("very long test: run `make test-v8-memory`")
	}
	return startV8Node(t, 980*perigee.MiB)
}

func TestSmallNodeServesTwentyBusyFunctionsBesideALeak(t *testing.T) {
	c := startSmallV8Node(t)
	processes := map[string]string{}
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	var requests atomic.Int32
	defer clients.Wait()
	defer stop()

	for i := range 20 {
		name := fmt.Sprint("site", i)
		c.deployWorker(name, onV8)
		processes[name] = c.get("fra-1", name).body

		for _, millis := range []string{"1900", "3100"} { // the requests overlap, so the process is never idle
			clients.Go(func() {
				for ctx.Err() == nil {
					c.get("fra-1", name+"/wait?"+millis)
					requests.Add(1)
				}
			})
		}
	}

	// Its own limit is so high that the node's memory runs out first.
	c.deployWorker("leak", onV8, `limits.memory = "360MiB"`)
	for _, path := range []string{"/leak-slowly", "/fill-heap"} {
		before := c.get("fra-1", "leak").body
		if got := c.request("fra-1", http.MethodGet, "leak"+path, ""); got.status != http.StatusBadGateway {
			t.Errorf("%s: %d %s", path, got.status, got.body)
		}
		c.await("another process", func() bool {
			got := c.request("fra-1", http.MethodGet, "leak", "")
			return got.status == http.StatusOK && got.body != before
		})
	}
	c.awaitLog("leak", "containers.memory")

	for name, process := range processes {
		c.expect(name, process)
	}
	t.Logf("%d busy functions got %d requests", len(processes), requests.Load())
}

func TestSmallNodeTakesABurstOfUploads(t *testing.T) {
	c := startSmallV8Node(t)
	c.deployWorker("shop", onV8)
	file := strings.Repeat("x", 25_000_000)

	var clients sync.WaitGroup
	for range 24 {
		clients.Go(func() {
			if got := c.request("fra-1", http.MethodPut, "shop/upload", file); got.body != fmt.Sprint(len(file)) {
				t.Errorf("%d %s", got.status, got.body)
			}
		})
	}
	clients.Wait()
}
