//go:build !race

package devcluster_test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// A Go function uses its bucket on the primary. The measurements alternate with a synced file write and with Valkey.
func TestMeasuresBucketLatencyOnPrimary(t *testing.T) {
	need.Benchmark(t)
	dir, port := databaseDir(t), freePort(t)
	if err := own(dir); err != nil {
		t.Fatal(err)
	}
	serve(t, dir, port, program(t, "valkey-server", "redis-server"), "--bind", databaseHost, "--port", port, "--save", "")
	valkey := net.JoinHostPort(databaseHost, port)
	f := startWith(t, devcluster.Config{NoLatency: true, Regions: []perigee.Region{"fra"}, OutboundAllow: []string{valkey}})
	manifest := fmt.Sprintf("name = 'database'\nwasm = 'database.wasm'\noutbound = ['tcp://%s']\nenv.VALKEY = '%[1]s'\n[state.b]\n", valkey)
	ask := deployClient(t, f, t.TempDir(), manifest, "../../node/devcluster/testdata/gets/main.go")
	get := func(path string) func() {
		return func() {
			if status, body := ask("GET", path, ""); status != http.StatusOK {
				t.Fatalf("%s: %d %s", path, status, body)
			}
		}
	}
	file, err := os.Create(filepath.Join(t.TempDir(), "plain"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	get("/put")()
	const each = 10 // puts per request; a single put would be lost in the request's overhead
	us := medians(1000, get("/put"), get("/call"), func() {
		for range each {
			if _, err := file.Write(make([]byte, 100)); err != nil || file.Sync() != nil {
				t.Fatal("write a file")
			}
		}
	})
	fmt.Printf("FIGURE state_put_vs_fsync %.2f\nFIGURE state_put_us %.0f\nFIGURE state_call_us %.0f\n", (us[0]-us[1])/us[2], (us[0]-us[1])/each, us[1]/each)
	get("/set")()
	us = medians(300, get("/state"), get("/valkey"))
	fmt.Printf("FIGURE state_vs_valkey %.2f\nFIGURE state_100_gets_us %.0f\n", us[1]/us[0], us[0])
}

// medians runs several operations alternately, and returns the median of each in microseconds.
func medians(turns int, things ...func()) (us []float64) {
	took := make([][]time.Duration, len(things))
	for range turns {
		for _, i := range rand.Perm(len(things)) {
			began := time.Now()
			things[i]()
			took[i] = append(took[i], time.Since(began))
		}
	}
	for _, list := range took {
		slices.Sort(list)
		us = append(us, float64(list[turns/2].Microseconds()))
	}
	return us
}
