//go:build !race

package allocations

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

const (
	// The nodes' background goroutines can only add to a round, so the cheapest round counts. Rounds are short, so that some
	// fall between two background tasks even on a saturated machine.
	requestsPerRound     = 10
	minRounds, maxRounds = 30, 1000

	patience = 5 * time.Minute
	body     = wasmtest.ScriptText
)

func TestWholeRequestsStayWithinTheirAllocations(t *testing.T) {
	smallest := wasmtest.Answer(body)
	component := wasmtest.WASI2Script(wasmtest.Respond, wasmtest.Write, wasmtest.Finish)
	script := fmt.Appendf(nil, "export default { fetch: () => new Response(%q) };", body)

	cluster := clustertest.Start(t, devcluster.Config{
		Regions:    []perigee.Region{"fra", "ams"},
		CodeDir:    enginetest.CodeDir(t),
		NoLatency:  true,
		PlainHTTP:  true,
		Receipt:    edgeproxy.ReceiptRegion,
		Containers: worker.ContainerConfig{Memory: 64 * perigee.GiB},
	})

	// Each limit is about 8% above the count that this test logs. Raise one only for a feature that every request needs.
	for _, f := range []function{
		{"smallest", "fra", `wasm = "f.wasm"`, "f.wasm", smallest, 120},
		{"forwarded", "ams", `wasm = "f.wasm"`, "f.wasm", smallest, 275},
		{"component", "fra", `wasm = "f.wasm"`, "f.wasm", component, 163},
		{"javascript", "fra", `source = "f.js"`, "f.js", script, 172},
		{"v8", "fra", "source = 'f.js'\nruntime = 'v8'", "f.js", script, 115},
	} {
		t.Run(f.name, func(t *testing.T) {
			if f.name == "v8" {
				need.Tool(t, "workerd")
			}
			f.deploy(t, cluster)
			c := connect(t, cluster.Member("fra-1").Node().HTTPAddr(), f.name)

			least := math.Inf(1)
			for round := 0; round < minRounds || (least > f.limit && round < maxRounds); round++ {
				least = min(least, testing.AllocsPerRun(requestsPerRound, c.get))
			}

			if region := c.lastReceipt().Region; region != f.region {
				t.Errorf("the request ran in %q, want %q", region, f.region)
			}
			t.Logf("a request takes %v allocations, and its limit is %v", least, f.limit)
			if least > f.limit {
				t.Error("over the limit: find the new allocations with -memprofile and -memprofilerate 1")
			}
		})
	}
}

// function responds with body.
type function struct {
	name     string
	region   perigee.Region
	settings string // lines of the manifest
	file     string
	code     []byte
	limit    float64 // allocations for each request, on all nodes together
}

// deploy returns once all nodes know that the function is ready.
func (f function) deploy(t *testing.T, cluster *devcluster.Cluster) {
	dir := t.TempDir()
	manifest := fmt.Appendf(nil, "name = %q\n%s\nplacement.pin = [%q]\nlimits.timeout = %q\n", f.name, f.settings, f.region, "2m")
	must(t, errors.Join(os.WriteFile(filepath.Join(dir, "perigee.toml"), manifest, 0o600), os.WriteFile(filepath.Join(dir, f.file), f.code, 0o600)))

	p, err := project.Load(dir, project.Options{})
	must(t, err)
	archive, err := p.PackContext(t.Context(), t.Output(), nil)
	must(t, err)
	content := archive.Open()
	defer content.Close()
	_, err = cluster.Operator().DeployWith(t.Context(), admin.DeployOptions{}, p.Manifest, archive.Digest, perigee.Bytes(archive.Size), content, nil)
	must(t, err)

	for _, m := range cluster.Members() {
		poll.Within(t, patience, "the function", func() bool {
			s, _, err := m.Client().Function(t.Context(), f.name)
			return err == nil && s.Ready() && s.Rollout == nil
		})
	}
}

// client repeats one request on one connection, and allocates nothing for it.
type client struct {
	t                 *testing.T
	conn              net.Conn
	request, response []byte
}

func connect(t *testing.T, addr, name string) *client {
	conn, err := net.Dial("tcp", addr)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	must(t, conn.SetDeadline(time.Now().Add(patience)))

	request := fmt.Appendf(nil, "GET / HTTP/1.1\r\nHost: %s.localhost\r\n\r\n", name)
	return &client{t: t, conn: conn, request: request, response: make([]byte, 0, 4096)}
}

func (c *client) get() {
	_, err := c.conn.Write(c.request)
	c.response = c.response[:0]
	for err == nil && !bytes.HasSuffix(c.response, []byte(body)) {
		var n int
		n, err = c.conn.Read(c.response[len(c.response):cap(c.response)])
		c.response = c.response[:len(c.response)+n]

		const success = "HTTP/1.1 200"
		if len(c.response) >= len(success) && !bytes.HasPrefix(c.response, []byte(success)) {
			err = errors.New("unexpected status")
		}
	}
	if err != nil {
		c.t.Fatalf("%v, with the response %q", err, c.response)
	}
}

func (c *client) lastReceipt() edgeproxy.Receipt {
	resp, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(c.response)), nil)
	must(c.t, err)
	defer resp.Body.Close()
	receipt, _ := edgeproxy.ReceiptOf(resp.Header)
	return receipt
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
