package processtest

import (
	_ "embed"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/v8test"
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
	program := v8test.StartWorker(t, lateScript, func(_ http.ResponseWriter, r *http.Request) {
		if strings.Contains("/deadline /sleep /signal", r.URL.Path) {
			t.Errorf("%s was called", r.URL.Path)
		}
	}, withShortTimeout)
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
}

func TestTimeoutOfAWorkerCallsWithinTheTimeLimit(t *testing.T) {
	t.Parallel()
	program := v8test.StartWorker(t, lateScript, echoPath)
	program.Get(t.Context(), "/forget")
	expectOutcomes(t, program, lateCallsKey, "heartbeat", "jitter")
	expectOutcomes(t, program, "ok", "timely", "deadline", "sleep", "signal")
}

func TestLateCallsSucceedInOtherProjects(t *testing.T) {
	t.Parallel()
	other := v8test.Start(t, lateScript, echoPath, withShortTimeout)
	other.Get(t.Context(), "/forget")

	expectOutcomes(t, other, "ok", "deadline", "sleep", "heartbeat", "jitter")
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
