package processtest

import (
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

func TestContainersRecoverFromFaults(t *testing.T) {
	need.Long(t)
	t.Parallel()
	replacement := sandboxtest.Start(t)
	service, err := sandbox.StartDevelopment(t.Context(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer service.Close()
	link := filepath.Join(filepath.Dir(replacement), "link")
	linkTo := func(socket string) {
		os.Remove(link)
		if err := os.Symlink(socket, link); err != nil {
			t.Error(err)
		}
	}
	linkTo(service.Socket)
	c := startClusterWith(t, devcluster.Config{
		Regions:        []perigee.Region{"fra"},
		CanaryDuration: time.Hour,
		Containers:     worker.ContainerConfig{Socket: link, Memory: 64 * perigee.GiB},
	})
	if _, err := c.tryDeploy(admin.DeployOptions{Rollout: placement.RolloutAll}, "web", `env.GREETING = "good"`); err != nil {
		t.Fatal(err)
	}
	serves := func() bool { return c.request("fra-1", http.MethodGet, "web", "").status == http.StatusOK }
	c.await("the end of the canary run", func() bool {
		return serves() && len(c.Member("fra-1").View().Observed.Nodes["fra-1"].Canaries) == 0
	})

	c.run("the sandbox service is replaced by one without layers", func(t *testing.T, c cluster) {
		service.Close()
		c.awaitProblem("fra-1", admin.ProblemSandboxDown, "cannot run containers")
		if got := c.request("fra-1", http.MethodGet, "web", ""); got.status < http.StatusInternalServerError {
			t.Errorf("without the service: %d %s", got.status, got.body)
		}
		linkTo(replacement)
		c.await("a response", serves)
	})
	c.run("one crash during the canary run ends the rollout", func(t *testing.T, c cluster) {
		id, err := c.tryDeploy(admin.DeployOptions{}, "web", `env.GREETING = "bad"`)
		if err != nil {
			t.Fatal(err)
		}
		c.awaitGreeting("web", "bad")
		c.request("fra-1", http.MethodPost, "web/exit", "x")
		c.await("the failed canary run", func() bool {
			return c.Member("fra-1").View().Observed.Nodes["fra-1"].Canaries[id] == perigee.CanaryFailed
		})
		c.awaitGreeting("web", "good")
	})
}

func TestStalledServerIsReportedUntilItResponds(t *testing.T) {
	need.Long(t)
	t.Parallel()
	c := startCluster(t, 64*perigee.GiB, "fra")
	c.deploy("web", `health = "/serial"`, `limits.timeout = "5m"`)
	before := c.get("fra-1", "web")
	body, upload := io.Pipe()
	defer upload.Close()
	client := c.client("fra-1")
	go io.WriteString(upload, "a")
	go func() {
		if resp, err := client.Post("https://web.localhost/serial", "", body); err == nil {
			resp.Body.Close()
		}
	}()
	c.awaitProblem("fra-1", admin.ProblemContainerFailing, "neither requests nor a probe")
	c.awaitStopped("web", "fra-1")
	upload.Close()
	c.awaitStatus("web", "running", func(s *admin.FunctionStatus) bool { return len(s.Replicas) == 1 && !s.Replicas[0].Stopped })
	if c.get("fra-1", "web").body != before.body {
		t.Error("the instance was replaced, although it had lost no request")
	}
}
