package processtest

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/worker"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

const patience = 2 * time.Minute

// cluster runs functions from the image of testdata/app.
type cluster struct {
	*devcluster.Cluster
	t     *testing.T
	image string

	project string // the folder that deployWorker deploys; "" = testdata/worker
}

// startCluster starts one node for each region, with the given memory for containers.
func startCluster(t *testing.T, memory perigee.Bytes, regions ...perigee.Region) cluster {
	return startClusterWith(t, devcluster.Config{Regions: regions, Containers: worker.ContainerConfig{Socket: sandboxtest.Start(t), Memory: memory}})
}

func startClusterWith(t *testing.T, cfg devcluster.Config) cluster {
	cfg.NoLatency, cfg.UnloadDelay, cfg.OutboundAllow = true, time.Second, []string{"127.0.0.1/32"}
	return cluster{Cluster: clustertest.Start(t, cfg), t: t, image: imagetest.Push(t, imagetest.Program(t, "./testdata/app"))}
}

// run runs a subtest.
func (c cluster) run(name string, test func(*testing.T, cluster)) {
	c.t.Run(name, func(t *testing.T) {
		c.t = t
		test(t, c)
	})
}

// tryDeploy deploys the image. Each setting is a line of the manifest.
func (c cluster) tryDeploy(opt admin.DeployOptions, name string, settings ...string) (perigee.RevisionID, error) {
	m, archive := imagetest.Pack(c.t, fmt.Sprintf("name = %q\ncontainer.image = %q\n%s\n", name, c.image, strings.Join(settings, "\n")))
	body := archive.Open()
	defer body.Close()
	opt.Layer = archive.OpenLayer
	d, err := c.Operator().DeployWith(c.t.Context(), opt, m, archive.Digest, perigee.Bytes(archive.Size), body, func(admin.DeployEvent) {})
	return d.Revision, err
}

// deploy waits until every node sees the revision on all of its replicas.
func (c cluster) deploy(name string, settings ...string) perigee.RevisionID {
	c.t.Helper()
	id, err := c.tryDeploy(admin.DeployOptions{}, name, settings...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.awaitStatus(name, "ready", func(s *admin.FunctionStatus) bool { return s.Live.ID == id && s.Ready() && s.Rollout == nil })
	return id
}

func (c cluster) await(what string, done func() bool) {
	c.t.Helper()
	poll.Within(c.t, patience, what, done)
}

func (c cluster) awaitStatus(name, what string, done func(*admin.FunctionStatus) bool) {
	c.t.Helper()
	for _, m := range c.Members() {
		c.await(name+" "+what, func() bool {
			s, _, err := m.Client().Function(c.t.Context(), name)
			return err == nil && done(s)
		})
	}
}

func (c cluster) awaitStopped(name string, node perigee.NodeID) {
	c.t.Helper()
	c.awaitStatus(name, "stopped", func(s *admin.FunctionStatus) bool {
		return slices.ContainsFunc(s.Replicas, func(h admin.Replica) bool { return h.Node == node && h.Stopped })
	})
}

func (c cluster) awaitLog(name, text string) {
	c.t.Helper()
	c.await("the log line "+text, func() (found bool) {
		err := c.Operator().Logs(c.t.Context(), name, admin.LogsQuery{}, func(e admin.LogEvent) error {
			found = found || (e.Line != nil && strings.Contains(e.Line.Text, text))
			return nil
		})
		return found && err == nil
	})
}

func (c cluster) awaitProblem(node perigee.NodeID, kind admin.ProblemKind, text string) {
	c.t.Helper()
	c.await("the problem "+text, func() bool {
		health, _ := c.Member(node).Client().Health(c.t.Context())
		return slices.ContainsFunc(health.Problems, func(p admin.Problem) bool { return p.Kind == kind && strings.Contains(p.Message, text) })
	})
}

func (c cluster) client(gateway perigee.NodeID) *http.Client {
	client := c.Client(c.Member(gateway))
	client.Timeout = patience
	c.t.Cleanup(client.CloseIdleConnections)
	return client
}

type response struct {
	status int
	body   string
	edgeproxy.Receipt
}

// request sends a request to target, which is the name of a function followed by a path. Any goroutine may call it.
func (c cluster) request(gateway perigee.NodeID, method, target, body string) response {
	c.t.Helper()
	name, path, _ := strings.Cut(target, "/")
	r, _ := http.NewRequestWithContext(c.t.Context(), method, "https://"+name+".localhost/"+path, strings.NewReader(body))
	client := c.client(gateway)
	defer client.CloseIdleConnections()
	resp, err := client.Do(r)
	if err != nil {
		c.t.Error(err)
		return response{}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Error(err)
	}
	receipt, _ := edgeproxy.ReceiptOf(resp.Header)
	return response{resp.StatusCode, string(text), receipt}
}

// get sends a request that must succeed.
func (c cluster) get(gateway perigee.NodeID, target string) response {
	c.t.Helper()
	got := c.request(gateway, http.MethodGet, target, "")
	if got.status != http.StatusOK {
		c.t.Errorf("GET %s at %s: %d %s", target, gateway, got.status, got.body)
	}
	return got
}

func (c cluster) awaitGreeting(name, greeting string) {
	c.t.Helper()
	c.await("the greeting "+greeting, func() bool { return strings.HasPrefix(c.request("fra-1", http.MethodGet, name, "").body, greeting+" ") })
}
