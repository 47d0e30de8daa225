package processtest

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
)

func wantError(t *testing.T, what string, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: got %v, want an error with %q", what, err, text)
	}
}

func testProbes(t *testing.T, c cluster) {
	c.deploy("django", inWDC, `health = "/up"`, `env.ONLY_HOST = "django.localhost"`)
	c.deploy("rails", inWDC, `env.EARLY_REQUESTS = "5"`)
	c.get("fra-1", "rails")
	_, err := c.tryDeploy(admin.DeployOptions{}, "rails", inWDC, `env.GREETING = "broken"`)
	wantError(t, "a revision that gives 500", err, "/: 500")
	_, err = c.tryDeploy(admin.DeployOptions{}, "rails", inWDC, `env.GREETING = "loop"`)
	wantError(t, "a revision that redirects to itself", err, "https://rails.localhost/ redirects in a loop")
}

func testTriedSecrets(t *testing.T, c cluster) {
	values := func(v string) map[string][]byte { return map[string][]byte{"GREETING": []byte(v)} }
	try := func(v string) error {
		return c.Operator().TrySecrets(t.Context(), "vault", values(v), &perigee.Policy{})
	}
	set := func(v string) {
		if _, _, err := c.Operator().SetSecrets(t.Context(), "vault", values(v), &perigee.Policy{}); err != nil {
			t.Fatal(err)
		}
	}
	set("old")
	c.deploy("vault", inWDC, `secrets = ["GREETING"]`)
	before := c.get("fra-1", "vault").body
	wantError(t, "a value that ends the process", try("fatal"), "wrong password")
	wantError(t, "a value that breaks the route", try("broken"), "/: 500")
	if err := try("new"); err != nil || c.get("fra-1", "vault").body != before {
		t.Errorf("a good value failed, or a trial has replaced the instance: %v", err)
	}
	set("fatal")
	c.awaitLog("vault", "stopping: old")
	c.awaitProblem("wdc-1", admin.ProblemContainerFailing, "vault is not serving")
	set("fixed")
	c.awaitGreeting("vault", "fixed")
	if _, err := c.Operator().RemoveSecret(t.Context(), "vault", "GREETING"); err != nil {
		t.Fatal(err)
	}
	c.awaitLog("vault", "stopping: fixed")
}

func testHandovers(t *testing.T, c cluster) {
	need.Long(t)
	const prefer = `placement.prefer = ["syd", "wdc"]`
	first := c.deploy("php", prefer, `env = { GREETING = "one", LOADING = "1s" }`)
	session := c.get("syd-1", "php").body
	if got := c.get("wdc-1", "php"); got.body != session {
		t.Errorf("the standby's gateway reaches another instance: %+v", got)
	}
	c.deploy("php", prefer, `env.GREETING = "two"`)
	c.awaitLog("php", "stopping: one")
	hasStarted := func(node perigee.NodeID, times int) bool {
		err := c.Operator().Logs(t.Context(), "php", admin.LogsQuery{}, func(e admin.LogEvent) error {
			if l := e.Line; l != nil && l.Node == node && l.Revision == first && l.Text == "loaded" {
				times--
			}
			return nil
		})
		return err == nil && times <= 0
	}
	if _, err := c.Operator().Rollback(t.Context(), "php", admin.DeployOptions{}); err != nil || !hasStarted("syd-1", 2) {
		t.Fatalf("the rollback has not waited for its instance: %v", err)
	}
	c.awaitStatus("php", "rolled back", func(s *admin.FunctionStatus) bool { return s.Live.ID == first && s.Ready() })
	if err := c.Member("syd-1").Client().Drain(t.Context()); err != nil || !hasStarted("wdc-1", 1) {
		t.Fatalf("the drain has not waited for the standby: %v", err)
	}
	c.await("the standby's turn", func() bool { return c.get("fra-1", "php").Node == "wdc-1" })
}

func testWorker(t *testing.T, c cluster) {
	t.Parallel()
	const worker = "private = true\ncontainer.protocol = 'none'"
	c.deploy("jobs", worker, `container.startup = "2s"`, `env.WORKER = "1"`)
	c.awaitLog("jobs", "job 25")
	_, err := c.tryDeploy(admin.DeployOptions{}, "jobs", worker, `container.startup = "2m"`, `env.FAIL = "no broker"`)
	wantError(t, "a worker that exits", err, "no broker")
}

func testSlowTrigger(t *testing.T, c cluster) {
	t.Parallel()
	c.deploy("nightly", `env.LOADING = "4s"`, `limits.timeout = "3s"`, `container.idle = "1s"`, `on = [{ cron = "0 6 1 1 *", path = "/job" }]`)
	c.awaitStopped("nightly", "fra-1")
	r := httptest.NewRequest(http.MethodPost, "/job", nil)
	r.Header.Set("Perigee-Trigger", "cron")
	resp, err := c.Operator().Invoke(t.Context(), "nightly", r)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("got %+v, %v", resp, err)
	}
	resp.Body.Close()
	c.awaitLog("nightly", "trigger: cron")
}

func testReleaseEntrypoint(t *testing.T, c cluster) {
	t.Parallel()
	const server = "container.entrypoint = ['/program']\nrelease = '/program PUT http://carts.state.internal/anna'\nstate.carts = {}"
	_, err := c.tryDeploy(admin.DeployOptions{}, "spring", server)
	wantError(t, "a release command that starts the server", err, "run_entrypoint")
	c.deploy("spring", server, `container.run_entrypoint = []`)
	if got := c.request("fra-1", http.MethodGet, "spring/call?url=http://carts.state.internal/anna", ""); got.status != http.StatusOK {
		t.Errorf("the command has not run: %d %s", got.status, got.body)
	}
}
