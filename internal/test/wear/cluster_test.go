//go:build linux && amd64

package wear

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/join"
)

const (
	// maxPeerStreams is so small that a stream which leaks soon makes requests fail.
	maxPeerStreams = 16

	// pinned keeps a function away from the gateway, so that each request crosses the mesh.
	pinned = "placement.pin = [\"fra\"]\n"
)

// cluster is the nodes under test, and the origin that their functions call.
type cluster struct {
	*devcluster.Cluster
	nodes       []*devcluster.Member // those that stay to the end
	gateway     *devcluster.Member
	client      *http.Client // reaches the gateway over HTTP/2
	origin      *origin
	metricsAddr map[join.Dir]string
	operations  int
}

func startCluster(t *testing.T) *cluster {
	c := &cluster{origin: startOrigin(t), metricsAddr: map[join.Dir]string{}}
	c.Cluster = clustertest.Start(t, devcluster.Config{
		Regions:       []perigee.Region{"fra", "ams", "lon"},
		NoLatency:     true,
		CodeDir:       enginetest.CodeDir(t),
		OutboundAllow: []string{c.origin.Listener.Addr().String()},
		UnloadDelay:   time.Second,
		Configure: func(cfg *node.Config) {
			cfg.MaxPeerStreams = maxPeerStreams
			cfg.Admin, _ = freeport.Addr("127.0.0.1") // without a port, reading the metrics fails
			c.metricsAddr[cfg.Dir] = cfg.Admin
		},
	})
	c.nodes = c.Members()
	c.gateway = c.nodes[1]
	c.client = c.Client(c.gateway)
	t.Cleanup(c.client.CloseIdleConnections)
	return c
}

// proxyProject writes a function that passes requests on to the origin.
func (c *cluster) proxyProject(t *testing.T, name, settings string) (dir string) {
	dir = t.TempDir()
	manifest := fmt.Sprintf("name = %q\nwasm = \"f.wasm\"\nnext = %q\n%s", name, c.origin.URL, settings)
	must(t, os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(manifest), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "f.wasm"), []byte(devcluster.PassThroughModule), 0o600))
	return dir
}

// guestProject copies a project from testdata, and lets it call the origin.
func (c *cluster) guestProject(t *testing.T, source, settings string) (dir string) {
	dir = t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS(filepath.Join("testdata", source))))

	path := filepath.Join(dir, "perigee.toml")
	rest, err := os.ReadFile(path)
	must(t, err)
	manifest := fmt.Sprintf("outbound = [%[1]q]\nenv.ORIGIN = %[1]q\n", c.origin.URL) + pinned + settings + string(rest)
	must(t, os.WriteFile(path, []byte(manifest), 0o600))
	return dir
}

// deploy returns the function's name once the gateway serves it.
func (c *cluster) deploy(t *testing.T, dir string, options project.Options) string {
	p, err := project.Load(dir, options)
	must(t, err)
	archive, err := p.Pack(nil)
	must(t, err)
	body := archive.Open()
	defer body.Close()

	m := p.Manifest
	_, err = c.Operator().DeployWith(t.Context(), admin.DeployOptions{Force: true}, m, archive.Digest, perigee.Bytes(archive.Size), body, nil)
	must(t, err)

	err = await(patience, func() error {
		fn, _, err := c.Operator().Function(t.Context(), m.Name)
		if err != nil || !fn.Ready() || fn.Rollout != nil {
			return fmt.Errorf("the function is not ready: %+v, %v", fn, err)
		}
		return c.visitor(m.Name).get(t.Context(), "/request")
	})
	must(t, err)
	return m.Name
}

func (c *cluster) deployOnce(t *testing.T, name, dir string) {
	if c.gateway.View().Desired.Functions[name] == nil {
		c.deploy(t, dir, project.Options{Name: name})
	}
}

func (c *cluster) visitor(function string) visitor {
	return visitor{client: c.client, url: "https://" + function + ".localhost"}
}
