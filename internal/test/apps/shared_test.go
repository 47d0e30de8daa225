package apps

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// TestMeasuresPostgresQueryRateWithSharedAndPerRequestInstances compares the request rate of a query over TLS with and without
// isolation = "shared". The same program is deployed twice, and the two functions take turns.
func TestMeasuresPostgresQueryRateWithSharedAndPerRequestInstances(t *testing.T) {
	need.Benchmark(t)
	s := newSuite(t)
	apps := loadApps(t)
	a := apps[slices.IndexFunc(apps, func(a *app) bool { return a.name == "postgres-shared" })]
	clients := map[string]*client{}
	for _, isolation := range []string{"request", "shared"} {
		a.Manifest = fmt.Sprintf("isolation = %q", isolation)
		a.prepare(t, s)
		if len(clients) == 0 {
			s.startBackends(t, a)
		}
		if out, err := s.perigee(a.projectDir(), "deploy", "--name", isolation, "--timeout", patience.String()).CombinedOutput(); err != nil {
			t.Fatalf("deploy: %v\n%s", err, tail(string(out)))
		}
		c := newClient(t, &app{name: isolation}, s.gateway)
		transport := c.http.Transport.(*http.Transport)
		transport.DisableKeepAlives, transport.MaxIdleConnsPerHost = false, benchmarkConnections
		clients[isolation] = c
	}
	clients["shared"].queryRate(t) // creates the instances and their connections
	var isolated, shared []float64
	for range 3 {
		isolated, shared = append(isolated, clients["request"].queryRate(t)), append(shared, clients["shared"].queryRate(t))
	}
	slices.Sort(isolated)
	slices.Sort(shared)
	fmt.Printf("FIGURE postgres_isolated_rps %.0f\nFIGURE postgres_shared_rps %.0f\n", isolated[1], shared[1])
	fmt.Printf("FIGURE postgres_shared_vs_isolated %.1f\n", shared[1]/isolated[1])
}

const benchmarkConnections = 8

// queryRate returns the number of correct responses per second.
func (c *client) queryRate(t *testing.T) float64 {
	var completed atomic.Int64
	var clients sync.WaitGroup
	start := time.Now()
	for range benchmarkConnections {
		clients.Go(func() {
			for time.Since(start) < 3*time.Second {
				if _, err := c.observeOnce(request{Path: "/query", Contains: "Grüße"}); err != nil {
					t.Error(err)
					return
				}
				completed.Add(1)
			}
		})
	}
	clients.Wait()
	return float64(completed.Load()) / time.Since(start).Seconds()
}
