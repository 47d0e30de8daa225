package processtest

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestContainerIsAFunctionLikeAnyOther(t *testing.T) {
	need.Long(t)
	t.Parallel()
	c := startCluster(t, 64*perigee.GiB, "fra")
	c.run("it scales to zero and back, unless it is kept warm", testScaleToZero)
	c.run("a new secret replaces the instance after its requests", testSecrets)
	c.run("an unfinished upload and the warning pass to the next instance", testUploadDuringReplacement)
	c.run("it has bindings, calls, triggers and a release command", testBindings)
	c.run("splits and rollbacks choose the revision", testRevisions)
	c.run("a server that is not ready fails the deploy", testNotReady)
	c.run("instance time spends a budget", testBudget)
	c.run("a worker needs no port", testWorker)
	c.run("a trigger's timeout begins after the start", testSlowTrigger)
	c.run("a release command can do without the entry point", testReleaseEntrypoint)
}

func testScaleToZero(t *testing.T, c cluster) {
	c.deploy("kept", `container.idle = "3s"`, `placement.warm = { fra = 1 }`)
	kept := c.get("fra-1", "kept")
	c.deploy("orders", `container.idle = "3s"`)
	c.request("fra-1", http.MethodPut, "orders/save?/orders.db", "content")
	orders := c.get("fra-1", "orders")
	c.deploy("idle", `container.idle = "3s"`)
	before := c.get("fra-1", "idle")
	c.awaitLog("idle", "stopping: "+before.body)
	c.awaitStopped("idle", "fra-1")
	if after := c.get("fra-1", "idle"); after.body == before.body || after.Start != edgeproxy.StartCold {
		t.Errorf("after the stop: %q with start=%s", after.body, after.Start)
	}
	if c.get("fra-1", "kept").body != kept.body {
		t.Error("the warm instance was replaced")
	}
	if c.get("fra-1", "orders").body != orders.body {
		t.Error("the instance with a database was replaced")
	}
}

func testSecrets(t *testing.T, c cluster) {
	set := func(value string) {
		if _, _, err := c.Operator().SetSecret(t.Context(), "vault", "GREETING", []byte(value), &perigee.Policy{}); err != nil {
			t.Fatal(err)
		}
	}
	set("old")
	c.deploy("vault", `secrets = ["GREETING"]`, `limits.timeout = "2m"`)
	body, upload := io.Pipe()
	defer upload.Close()
	go io.WriteString(upload, "a")
	open, err := c.client("fra-1").Post("https://vault.localhost/echo", "", body)
	if err != nil {
		t.Fatal(err)
	}
	defer open.Body.Close()
	set("new")
	c.awaitGreeting("vault", "new")
	go io.WriteString(upload, ".")
	if text, err := io.ReadAll(open.Body); err != nil || string(text) != "a." {
		t.Errorf("the request to the old instance: %q, %v", text, err)
	}
	c.awaitLog("vault", "stopping: old")
}

func testBindings(t *testing.T, c cluster) {
	c.deploy("callee", `env.GREETING = "callee"`)
	c.deploy("shop", `env.GREETING = "released"`, `outbound = ["fn:callee"]`, `release = "/program PUT http://carts.state.internal/anna"`,
		`on = [{ queue = "jobs", path = "/job" }]`, "[state.carts]", "[sql.main]")
	for _, call := range []struct{ method, url, body, want string }{
		{"GET", "http://carts.state.internal/anna", "", "released"},
		{"GET", "http://callee.internal/", "", "callee"},
		{"POST", "http://main.sql.internal/run", `{"statements": [{"sql": "CREATE TABLE t (n)"}]}`, `"changed":true`},
		{"POST", "http://main.sql.internal/run", `{"statements": [{"sql": "BEGIN; INSERT INTO t VALUES (1)"}]}`, "add COMMIT"},
		{"POST", "http://main.sql.internal/run", `{"statements": [{"sql": "BEGIN; INSERT INTO t VALUES (2); COMMIT; SELECT n FROM t"}]}`, "[[2]]"},
		{"POST", "http://jobs.queue.internal/", "work", ""},
	} {
		if got := c.request("fra-1", call.method, "shop/call?url="+call.url, call.body); !strings.Contains(got.body, call.want) {
			t.Errorf("%+v: %d %s", call, got.status, got.body)
		}
	}
	c.awaitLog("shop", "trigger: queue")
	_, err := c.tryDeploy(admin.DeployOptions{}, "callee", `release = "/program GET http://shop.internal/"`)
	if err == nil || !strings.Contains(err.Error(), "status 1") {
		t.Errorf("a release command whose call is not allowed: %v", err)
	}
}

func testRevisions(t *testing.T, c cluster) {
	c.deploy("site", `env.GREETING = "one"`)
	socket := c.openSocket("fra-1", "site")
	split := admin.DeployOptions{Split: &perigee.SplitSettings{Percent: 100, MaxErrors: perigee.DefaultSplitMaxErrors}}
	if _, err := c.tryDeploy(split, "site", `env.GREETING = "two"`); err != nil {
		t.Fatal(err)
	}
	c.awaitGreeting("site", "two")
	if _, err := c.Operator().FinishSplit(t.Context(), "site", admin.DeployOptions{}); err != nil {
		t.Fatal(err)
	}
	c.awaitLog("site", "stopping: one")
	if _, _, err := socket.Read(t.Context()); err == nil {
		t.Error("the WebSocket is still open after its instance stopped")
	}
	if _, err := c.Operator().Rollback(t.Context(), "site", admin.DeployOptions{}); err != nil {
		t.Fatal(err)
	}
	c.awaitGreeting("site", "one")
}

func testNotReady(t *testing.T, c cluster) {
	for setting, want := range map[string]string{`env.FIXED_PORT = "3000"`: "set container.port", `health = "/unhealthy"`: "GET /unhealthy: status 503"} {
		c.await("the error "+want, func() bool { // on a busy machine, the time may be up before the process runs
			_, err := c.tryDeploy(admin.DeployOptions{}, "broken", `container.startup = "2s"`, setting)
			if err == nil {
				t.Fatalf("the deploy with %s succeeded", setting)
			}
			return strings.Contains(err.Error(), want)
		})
	}
}

func testBudget(t *testing.T, c cluster) {
	c.deploy("costly", `placement.warm = { fra = 1 }`, `budget = { amount = "1", price = { gib_seconds = "1" } }`)
	c.awaitStopped("costly", "fra-1")
	if got := c.request("fra-1", http.MethodGet, "costly", ""); got.status != http.StatusServiceUnavailable || !strings.Contains(got.body, "budget") {
		t.Errorf("%d %s", got.status, got.body)
	}
}

func TestFunctionsTakeTurnsWithinTheMemoryBudget(t *testing.T) {
	need.Long(t)
	t.Parallel()
	c := startCluster(t, perigee.DefaultContainerMemory, "fra")
	c.deploy("first")
	c.deploy("first", `env.GREETING = "a full node can deploy"`)
	busy := c.openSocket("fra-1", "first")
	if _, err := c.tryDeploy(admin.DeployOptions{}, "second"); err == nil || !strings.Contains(err.Error(), "containers.memory") {
		t.Fatalf("a deploy beside a busy instance: %v", err)
	}
	busy.CloseNow()
	c.await("a deploy beside an idle instance", func() bool {
		_, err := c.tryDeploy(admin.DeployOptions{}, "second")
		return err == nil
	})
	c.awaitStopped("first", "fra-1")
	c.await("the first function's turn", func() bool { return c.request("fra-1", http.MethodGet, "first", "").status == http.StatusOK })
	c.awaitStopped("second", "fra-1")
}
