package processtest

import (
	_ "embed"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/devcluster"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/v8test"
	"github.com/perigee-edge/perigee/node/admin"
)

//go:embed testdata/late.js
var lateScript string

const lateCallsKey = "wrangler.late_calls = true"

// expectOutcomes waits until the named operations of lateScript have a result that contains a text.
func expectOutcomes(t *testing.T, program *v8test.Program, want string, names ...string) {
	t.Helper()
	for _, name := range names {
		awaitV8(t, name+" to give "+want, func() bool { return strings.Contains(program.Get(t.Context(), "/outcome?"+name), want) })
	}
}

func TestForgottenTimersOfAWorkerChangeNoData(t *testing.T) {
	t.Parallel()
	for _, release := range []string{"0.8", defaults.Current} {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			program := v8test.StartWorker(t, lateScript, func(_ http.ResponseWriter, r *http.Request) {
				if strings.Contains("/deadline /sleep /signal", r.URL.Path) {
					t.Errorf("%s was called", r.URL.Path)
				}
			}, withDefaultsOf(release), withShortTimeout)
			program.Get(t.Context(), "/limited")
			program.Get(t.Context(), "/forget")

			expectOutcomes(t, program, lateCallsKey, "heartbeat", "jitter", "deadline", "sleep", "signal")
			expectOutcomes(t, program, "ok", "cache", "startup")
			awaitV8(t, "the warning", func() bool { return strings.Contains(program.Log(), lateCallsKey) })

			if got := program.Get(t.Context(), "/limited"); !strings.Contains(got, lateCallsKey) {
				t.Errorf("the limiter's job got %q", got)
			}
			if got := program.Get(t.Context(), "/bound"); got != "ok" {
				t.Errorf("the job that is bound to its request got %q", got)
			}
		})
	}
}

func TestTimeoutOfAWorkerCallsWithinTheTimeLimit(t *testing.T) {
	t.Parallel()
	program := v8test.StartWorker(t, lateScript, echoPath)
	program.Get(t.Context(), "/forget")
	expectOutcomes(t, program, lateCallsKey, "heartbeat", "jitter")
	expectOutcomes(t, program, "ok", "timely", "deadline", "sleep", "signal")
}

func TestLateCallsSucceedInOtherProjectsAndWithTheDefaultsOf09(t *testing.T) {
	t.Parallel()
	other := v8test.Start(t, lateScript, echoPath, withShortTimeout)
	worker := v8test.StartWorker(t, lateScript, echoPath, withShortTimeout, withDefaultsOf("0.9"))
	other.Get(t.Context(), "/forget")
	worker.Get(t.Context(), "/forget")

	for _, program := range []*v8test.Program{other, worker} {
		expectOutcomes(t, program, "ok", "deadline", "sleep", "heartbeat", "jitter")
	}
	awaitV8(t, "the warning", func() bool { return strings.Contains(worker.Log(), "may change data") })
	if log := other.Log(); strings.Contains(log, lateCallsKey) {
		t.Errorf("got the log %q", log)
	}
}

func TestLateTimersOfAWorkerMaintainSocketsButSendNoQueries(t *testing.T) {
	t.Parallel()
	address, _ := startEchoServer(t)
	other, _ := startEchoServer(t)
	program := v8test.StartWorker(t, lateScript, echoPath, withTCPRule(address), withShortTimeout)
	program.Get(t.Context(), "/pool?"+address)
	program.Get(t.Context(), "/dial?"+other)
	program.Get(t.Context(), "/queries?"+other)

	expectOutcomes(t, program, "ok", "ping", "postgresPing", "postgresEnd", "mysqlPing", "close", "reconnect")
	expectOutcomes(t, program, lateCallsKey, "postgres", "postgresPrepared", "mysql", "mongodb", "rest", "beside", "dial", "echo")
	if sent := program.Get(t.Context(), "/outcome?echo"); strings.Contains(sent, "DEL") || !strings.Contains(sent, "$4\r\nPING") {
		t.Errorf("the server got %q", sent)
	}
}

func TestLateTimersOfAWorkerAreToldFromPools(t *testing.T) {
	t.Parallel()
	address, _ := startEchoServer(t)
	other, _ := startEchoServer(t)
	program := v8test.StartWorker(t, lateScript, echoPath, withTCPRule(address), withShortTimeout)
	program.Get(t.Context(), "/beat?"+address)
	program.Get(t.Context(), "/commands?"+other)
	program.Get(t.Context(), "/immediates")

	expectOutcomes(t, program, "microtask,batch,other.", "order")
	expectOutcomes(t, program, lateCallsKey, "beat")
	expectOutcomes(t, program, "ECHO", "replies")
	if sent := program.Get(t.Context(), "/outcome?replies"); strings.Contains(sent, "DEL") || strings.Contains(sent, "SET") {
		t.Errorf("the server got %q", sent)
	}
}

func TestStatusHintsAtLateWritesWithTheDefaultsOf09(t *testing.T) {
	needWorkerd(t)
	c := cluster{Cluster: clustertest.Start(t, devcluster.Config{Regions: []perigee.Region{"fra"}}), t: t, project: t.TempDir(), release: "0.9"}
	for name, content := range map[string]string{
		"wrangler.json": `{"name": "jobs", "main": "index.ts", "compatibility_date": "2026-04-01", "kv_namespaces": [{"binding": "JOBS", "id": "1"}]}`,
		"index.ts":      `let lease; export default { fetch(request, env) { lease ??= setInterval(() => env.JOBS.put('lease', ''), 100); return new Response('ok') } }`,
	} {
		if err := os.WriteFile(filepath.Join(c.project, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.deployWorker("jobs", onV8)
	c.expect("jobs", "ok")
	c.awaitProblem("fra-1", admin.ProblemLateWrites, lateCallsKey)
}
