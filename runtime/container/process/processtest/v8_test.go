package processtest

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

const (
	onV8      = `runtime = "v8"`
	withNotes = `state.notes.binding = "NOTES"`
)

func needWorkerd(t *testing.T) {
	need.Long(t)
	need.Tool(t, "workerd")
	t.Parallel()
}

// startV8Node starts a node that runs workerd in the sandbox service.
func startV8Node(t *testing.T, memory perigee.Bytes) cluster {
	needWorkerd(t)
	socket := sandboxtest.Start(t)
	program, err := workerd.Find()
	if err != nil {
		t.Fatal(err)
	}

	containers := worker.ContainerConfig{Socket: socket, Memory: memory, Workerd: program}
	return cluster{Cluster: clustertest.Start(t, devcluster.Config{Regions: []perigee.Region{"fra"}, Containers: containers}), t: t}
}

// tryDeployWorker deploys testdata/worker. Each setting is a line of the manifest.
func (c cluster) tryDeployWorker(opt admin.DeployOptions, name string, settings ...string) (perigee.RevisionID, error) {
	dir := c.t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(cmp.Or(c.project, "testdata/worker"))); err != nil {
		return "", err
	}
	manifest := fmt.Sprintf("name = %q\nsource = 'index.ts'\n%s\n", name, strings.Join(settings, "\n"))
	if err := os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(manifest), 0o600); err != nil {
		return "", err
	}

	p, archive, err := pipeline.Build(c.t.Context(), dir, project.Options{}, false, io.Discard)
	if err != nil {
		return "", err
	}
	body := archive.Open()
	defer body.Close()

	opt.Engine = engine.Find(p.Manifest.Engine).Component
	d, err := c.Operator().DeployWith(c.t.Context(), opt, p.Manifest, archive.Digest, perigee.Bytes(archive.Size), body, func(admin.DeployEvent) {})
	return d.Revision, err
}

func (c cluster) deployWorker(name string, settings ...string) {
	c.t.Helper()
	id, err := c.tryDeployWorker(admin.DeployOptions{}, name, settings...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.awaitStatus(name, "ready", func(s *admin.FunctionStatus) bool { return s.Live.ID == id && s.Ready() && s.Rollout == nil })
}

func (c cluster) expect(target, want string) {
	c.t.Helper()
	if got := c.get("fra-1", target).body; got != want {
		c.t.Errorf("%s: got %.200q, want %.200q", target, got, want)
	}
}

func TestV8ProcessIsReplacedWithoutHarmingOthers(t *testing.T) {
	c := startV8Node(t, 64*perigee.GiB)
	c.deployWorker("neighbour", onV8)
	neighbour := c.get("fra-1", "neighbour").body

	for _, fault := range []struct {
		name, path, setting, reason string
		succeeds                    bool
	}{
		{"loop", "/loop", `limits.timeout = "2s"`, "endless loop", false},
		{"background", "/loop-later", `limits.timeout = "2s"`, "endless loop", true},
		{"leak", "/leak?180", `limits.memory = "8MiB"`, "grown too large", true},
		{"heap", "/fill-heap", `limits.memory = "8MiB"`, "limits.memory", false},
	} {
		c.run(fault.name, func(t *testing.T, c cluster) {
			t.Parallel()
			c.deployWorker(fault.name, onV8, fault.setting)
			before := c.get("fra-1", fault.name).body

			if got := c.request("fra-1", http.MethodGet, fault.name+fault.path, ""); (got.status == http.StatusOK) != fault.succeeds {
				t.Errorf("%d %s", got.status, got.body)
			}
			c.awaitLog(fault.name, fault.reason)
			c.awaitProblem("fra-1", admin.ProblemContainerFailing, "the V8 process of "+fault.name+" failed")

			c.await("another process", func() bool { // on a busy machine, its start may outlast the timeout
				got := c.request("fra-1", http.MethodGet, fault.name, "")
				return got.status == http.StatusOK && got.body != before
			})
			c.expect("neighbour", neighbour)
		})
	}
}

func TestIdleV8ProcessesStayUntilTheirMemoryIsNeeded(t *testing.T) {
	c := startV8Node(t, 272*perigee.MiB) // the limit of one of these processes
	processes := map[string]string{}
	names := []string{"first", "second", "third"}
	for _, name := range names {
		c.deployWorker(name, onV8, `limits.memory = "8MiB"`)
		processes[name] = c.get("fra-1", name).body
	}
	for _, name := range names {
		c.expect(name, processes[name])
	}

	c.get("fra-1", "third/wait?2100") // the others then count as idle
	c.get("fra-1", "third/leak?140")
	c.awaitStatus("first", "stopped", func(s *admin.FunctionStatus) bool {
		c.expect("third", processes["third"])
		return len(s.Replicas) == 1 && s.Replicas[0].Stopped
	})
	if c.get("fra-1", "first").body == processes["first"] {
		t.Error("the stopped process answers")
	}
}

func TestBusyTimeOnV8SpendsABudget(t *testing.T) {
	c := startV8Node(t, perigee.GiB)
	c.deployWorker("costly", onV8, withNotes, `budget = { amount = "1", price = { gib_seconds = "10" } }`)
	c.request("fra-1", http.MethodGet, "costly/put-later?a", "") // 128 MiB for 1.5 s

	c.await("the spent budget", func() bool {
		got := c.request("fra-1", http.MethodGet, "costly", "")
		return got.status == http.StatusServiceUnavailable && strings.Contains(got.body, "budget")
	})
}

func TestFunctionOnV8KeepsItsGuarantees(t *testing.T) {
	needWorkerd(t)
	c := cluster{Cluster: clustertest.Start(t, devcluster.Config{Regions: []perigee.Region{"fra"}}), t: t} // workerd is a child
	c.run("large secrets arrive unchanged", testV8Secrets)
	c.run("a changed secret is tried in another process", testV8TriedSecrets)
	c.run("a split, a deploy and a rollback keep the data", testV8KeepsData)
	c.run("a revision that throws never goes live", testV8Canary)
	c.run("a stop waits for background work", testV8Drain)
}

func testV8Secrets(t *testing.T, c cluster) {
	value := strings.Repeat(`$HOME ${A} \$ \' '"# \n é`+"`\r\n\\", 900)
	values := map[string][]byte{}
	for _, name := range "ABCDEF" {
		values[string(name)] = []byte(value)
	}
	if _, _, err := c.Operator().SetSecrets(t.Context(), "vault", values, &perigee.Policy{}); err != nil {
		t.Fatal(err)
	}

	c.deployWorker("vault", onV8, `secrets = ["A", "B", "C", "D", "E", "F"]`)
	c.expect("vault/secret?F", value)
}

func testV8TriedSecrets(t *testing.T, c cluster) {
	values := func(v string) map[string][]byte { return map[string][]byte{"GREETING": []byte(v)} }
	if _, _, err := c.Operator().SetSecrets(t.Context(), "picky", values("old"), &perigee.Policy{}); err != nil {
		t.Fatal(err)
	}
	c.deployWorker("picky", onV8, `secrets = ["GREETING"]`)
	before := c.get("fra-1", "picky").body

	try := func(v string) error {
		return c.Operator().TrySecrets(t.Context(), "picky", values(v), &perigee.Policy{})
	}
	wantError(t, "a value that breaks the route", try("broken"), "on purpose")
	if err := try("new"); err != nil {
		t.Errorf("a good value failed: %v", err)
	}
	c.expect("picky", before)
}

func testV8KeepsData(t *testing.T, c cluster) {
	const withCounter = `objects.Counter.bindings = ["COUNTER"]`
	c.deployWorker("site", withNotes, withCounter, `env.GREETING = "wasm"`)
	c.get("fra-1", "site/put?one")
	c.expect("site/count", "1")

	split := admin.DeployOptions{Split: &perigee.SplitSettings{Percent: 100, MaxErrors: perigee.DefaultSplitMaxErrors}}
	if _, err := c.tryDeployWorker(split, "site", withNotes, withCounter, onV8, `env.GREETING = "v8"`); err != nil {
		t.Fatal(err)
	}
	c.awaitGreeting("site", "v8")
	c.expect("site/get", "one")
	c.expect("site/count", "2")

	if _, err := c.Operator().FinishSplit(t.Context(), "site", admin.DeployOptions{}); err != nil {
		t.Fatal(err)
	}
	c.awaitStatus("site", "on V8", func(s *admin.FunctionStatus) bool { return s.Live.Manifest.RunsOnV8() && s.Rollout == nil })
	c.get("fra-1", "site/put?two")
	c.expect("site/count", "3")

	if _, err := c.Operator().Rollback(t.Context(), "site", admin.DeployOptions{}); err != nil {
		t.Fatal(err)
	}
	c.awaitGreeting("site", "wasm")
	c.expect("site/get", "two")
	c.expect("site/count", "4")
}

func testV8Canary(t *testing.T, c cluster) {
	c.deployWorker("shop", onV8, `env.GREETING = "works"`)
	if _, err := c.tryDeployWorker(admin.DeployOptions{}, "shop", onV8, `env.GREETING = "broken"`); err == nil || !strings.Contains(err.Error(), "on purpose") {
		t.Errorf("the deploy: %v", err)
	}
	c.awaitGreeting("shop", "works")
}

func testV8Drain(t *testing.T, c cluster) {
	c.deployWorker("late", onV8, withNotes)
	c.get("fra-1", "late/put-later?written")

	node := c.Member("fra-1")
	if err := node.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := c.Restart(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	c.await("the note", func() bool { return c.request("fra-1", http.MethodGet, "late/get", "").body == "written" })
}
