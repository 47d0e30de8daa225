package processtest

import (
	"context"
	_ "embed"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/v8test"
)

//go:embed testdata/recovery.js
var recoveryScript string

func withTCPRule(address string) func(*perigee.Manifest) {
	return func(m *perigee.Manifest) { m.Outbound = []string{"tcp://" + address} }
}

func TestExitOnV8FailsOnlyItsRequest(t *testing.T) {
	t.Parallel()
	var program *v8test.Program
	program = v8test.Start(t, recoveryScript, func(http.ResponseWriter, *http.Request) {
		if got := program.Get(t.Context(), "/exit"); !strings.Contains(got, "called process.exit(1)") {
			t.Errorf("the request that exits got %q", got)
		}
	})

	if got := program.Get(t.Context(), "/call"); got != "200" {
		t.Errorf("the other request got %q", got)
	}
}

func TestPoolOnV8RecoversFromALostContext(t *testing.T) {
	t.Parallel()
	address, _ := startEchoServer(t)
	program := v8test.Start(t, recoveryScript, echoPath, withTCPRule(address))

	program.Get(t.Context(), "/query?"+address)
	program.Get(t.Context(), "/nativeExit")
	awaitV8(t, "a query to succeed", func() bool { return program.Get(t.Context(), "/query?"+address) == "7" })
}

func TestTransactionOfStoppedHandlerOnV8Ends(t *testing.T) {
	t.Parallel()
	address, open := startEchoServer(t)
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	program := v8test.Start(t, recoveryScript, func(http.ResponseWriter, *http.Request) { leave() }, withTCPRule(address), withShortTimeout)

	if got := program.Get(ctx, "/transaction?"+address); ctx.Err() == nil {
		t.Fatalf("the transaction has not begun: %s", got)
	}
	awaitV8(t, "the socket to close", func() bool { return open.Load() == 0 })
}

func TestSharedClientOnV8MayRetryAfterTheTimeout(t *testing.T) {
	t.Parallel()
	address, _ := startEchoServer(t)
	program := v8test.Start(t, recoveryScript, echoPath, withTCPRule(address), withShortTimeout)

	for _, path := range []string{"/query", "/query", "/disconnect"} {
		program.Get(t.Context(), path+"?"+address)
	}
	awaitV8(t, "the client's timer", func() bool { return program.Get(t.Context(), "/retried") == "true" })
}

func TestHeadOnV8HasContentLength(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, recoveryScript, echoPath)
	for path, want := range map[string]string{"/method": "4", "/length": "1234"} {
		header, err := program.Head(t.Context(), path)
		if got := header.Get("Content-Length"); err != nil || got != want {
			t.Errorf("%s: got %q and %v, want %s", path, got, err, want)
		}
	}
}
