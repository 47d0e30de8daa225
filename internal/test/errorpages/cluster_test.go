package errorpages

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

const (
	otherNode  perigee.NodeID = "fra-1"
	workerNode perigee.NodeID = "wdc-1"

	callerPrefix = "before-" // names the function that passes its requests on to a guest
	patience     = 2 * time.Minute
)

// revealing has every setting that tells visitors more, and lets the other node cache responses.
const revealing = `
receipt = "full"
server_timing = true
cache.enabled = true
placement.pin = ["wdc"]
placement.pin_exempt = ["cache"]
`

// bindings is the wrangler.json of testdata/worker. The service is the function itself.
const bindings = `{
	"main": "index.ts",
	"compatibility_date": "2025-09-01",
	"services": [{"binding": "SELF", "service": %q}],
	"durable_objects": {"bindings": [{"name": "ROOM", "class_name": "Room"}]},
	"migrations": [{"tag": "v1", "new_sqlite_classes": ["Room"]}]
}`

type cluster struct {
	*devcluster.Cluster
	fuses string // the URL of a server that remembers which containers must not start again
}

func startCluster(t *testing.T) *cluster {
	var blown sync.Map
	fuses := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			blown.Store(r.URL.Path, true)
		} else if _, ok := blown.Load(r.URL.Path); ok {
			w.WriteHeader(http.StatusGone)
		}
	}))
	t.Cleanup(fuses.Close)

	cfg := devcluster.Config{
		Regions:       []perigee.Region{"fra", "wdc"},
		NoLatency:     true,
		OutboundAllow: []string{"127.0.0.1/32"},
		Logger:        slog.New(slog.DiscardHandler),
	}
	hasContainers := false
	t.Run("containers are available", func(t *testing.T) {
		needContainers(t)
		hasContainers = true
	})
	if hasContainers {
		cfg.Containers = worker.ContainerConfig{Socket: sandboxtest.Start(t), Memory: 64 * perigee.GiB}
	}
	return &cluster{Cluster: clustertest.Start(t, cfg), fuses: fuses.URL}
}

// deploy deploys a guest on the worker, and its caller on the other node.
func (c *cluster) deploy(t *testing.T, g guest) {
	dir := t.TempDir()
	settings := fmt.Sprintf("env.SECRET = %q\n%s\n%s", secret, revealing, g.settings)
	switch {
	case g.module != nil:
		writeFile(t, dir, "f.wasm", string(g.module))
		settings += "\nwasm = 'f.wasm'"
	case g.project != "":
		if err := os.CopyFS(dir, os.DirFS(filepath.Join("testdata", g.project))); err != nil {
			t.Fatal(err)
		}
	default:
		image := imagetest.Push(t, imagetest.Program(t, "./testdata/container"))
		settings += fmt.Sprintf("\ncontainer.image = %q\noutbound = [%q]\nenv.FUSE = '%[2]s/%[3]s'", image, c.fuses, g.name)
	}
	if g.project == "worker" {
		writeFile(t, dir, "wrangler.json", fmt.Sprintf(bindings, g.name))
	}
	c.deployProject(t, dir, g.name, settings)

	dir = t.TempDir()
	writeFile(t, dir, "f.wasm", devcluster.PassThroughModule)
	c.deployProject(t, dir, callerPrefix+g.name, fmt.Sprintf("wasm = 'f.wasm'\nnext = 'fn:%s'\ncache.enabled = true\nplacement.pin = ['fra']", g.name))
}

func (c *cluster) deployProject(t *testing.T, dir, name, settings string) {
	writeFile(t, dir, "perigee.toml", fmt.Sprintf("name = %q\ncompatibility = %q\n%s\n", name, manifest.CurrentCompatibility, settings))
	p, archive, err := pipeline.Build(t.Context(), dir, project.Options{}, false, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	body := archive.Open()
	defer body.Close()

	options := admin.DeployOptions{Rollout: placement.RolloutAll, Layer: archive.OpenLayer} // a module fails its probe too
	if p.Manifest.Source != "" {
		options.Engine = engine.Find(p.Manifest.Engine).Component
	}
	_, err = c.Operator().DeployWith(t.Context(), options, p.Manifest, archive.Digest, perigee.Bytes(archive.Size), body, func(admin.DeployEvent) {})
	if err != nil {
		t.Fatal(err)
	}

	for _, m := range c.Members() {
		poll.Within(t, patience, name+" is ready", func() bool {
			s, _, err := m.Client().Function(t.Context(), name)
			return err == nil && s.Ready()
		})
	}
}

func writeFile(t *testing.T, dir, name, content string) {
	if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}
