package processtest

import (
	"context"
	_ "embed"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/v8test"
)

//go:embed testdata/sockets.js
var socketsScript string

// noticeTime is the time in which a process usually hears that a request has ended. A test that pauses for it can only miss a fault.
const noticeTime = 150 * time.Millisecond

// startLockingServer is an echo server that serves one connection at a time, like a database with a locked row.
func startLockingServer(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })

	var row sync.Mutex
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				row.Lock()
				defer row.Unlock()
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	return listener.Addr().String()
}

func TestForgottenSocketOnV8ReleasesItsLock(t *testing.T) {
	t.Parallel()
	address := startLockingServer(t)
	program := v8test.Start(t, socketsScript, echoPath, withTCPRule(address))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 3 {
		if got := program.Get(ctx, "/forget?"+address); got != "7" {
			t.Fatalf("got %q", got)
		}
	}
	awaitV8(t, "a warning", func() bool { return strings.Contains(program.Log(), "closed an idle socket") })
}

// The next request may run on another node, so this process sees none.
func TestSocketOnV8ClosesWithItsRequestIfEachOpensOne(t *testing.T) {
	t.Parallel()
	closing, closingOpen := startEchoServer(t)
	program := v8test.Start(t, socketsScript, echoPath, withTCPRule(closing))
	for _, path := range []string{"/close", "/close", "/forget"} {
		program.Get(t.Context(), path+"?"+closing)
	}
	awaitV8(t, "the one forgotten socket to close", func() bool { return closingOpen.Load() == 0 })

	forgetting, forgettingOpen := startEchoServer(t)
	awaitV8(t, "the latest of many forgotten sockets to close", func() bool {
		got := program.Get(t.Context(), "/forget?"+forgetting)
		time.Sleep(time.Second)
		return got == "7" && forgettingOpen.Load() == 0
	})
}

func TestOnlyForgottenSocketsWithoutLocksStayOpenOnV8(t *testing.T) {
	t.Parallel()
	address, open := startEchoServer(t)
	program := v8test.Start(t, socketsScript, echoPath, withTCPRule(address))
	for _, path := range []string{"/close", "/close", "/forgetTransaction", "/forgetSessionLock"} {
		program.Get(t.Context(), path+"?"+address)
	}
	awaitV8(t, "the sockets with locks to close", func() bool { return open.Load() == 0 })

	for range 25 {
		program.Get(t.Context(), "/forgetIdle?"+address)
	}
	awaitV8(t, "ten idle sockets", func() bool { return open.Load() == 10 })
}

func TestForgottenLockOfAWorkerEndsWithItsRequest(t *testing.T) {
	t.Parallel()
	address, open := startEchoServer(t)
	program := v8test.StartWorker(t, socketsScript, echoPath, withTCPRule(address))
	for _, path := range []string{"/forgetSessionLock", "/forgetTransaction", "/forgetMySQLTransaction", "/forgetMySQLLock"} {
		program.Get(t.Context(), path+"?"+address)
		awaitV8(t, "the socket of "+path+" to close", func() bool { return open.Load() == 0 })
	}

	for _, path := range []string{"/unlock", "/first"} {
		address, _ := startEchoServer(t)
		program := v8test.StartWorker(t, socketsScript, echoPath, withTCPRule(address))
		program.Get(t.Context(), path+"?"+address)
		time.Sleep(noticeTime)
		if got := program.Get(t.Context(), path+"?"+address); got != "7" {
			t.Errorf("%s, which leaves no lock, got %q in the next request", path, got)
		}
	}
}

func TestSharedClientsOnV8StayOpen(t *testing.T) {
	t.Parallel()
	for name, paths := range map[string][]string{
		"two clients":         {"/first", "/second", "/first", "/second"},
		"after a migration":   {"/close", "/first", "/first"},
		"three clients":       {"/postgres", "/redis", "/forgetIdle", "/postgres", "/redis"},
		"beside closed ones":  {"/close", "/close", "/postgres", "/postgres"},
		"a pool after errors": {"/fail", "/fail", "/fail", "/pool", "/pool"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			address, _ := startEchoServer(t)
			program := v8test.Start(t, socketsScript, echoPath, withTCPRule(address), withShortTimeout)
			for _, path := range paths {
				program.Get(t.Context(), path+"?"+address)
				time.Sleep(noticeTime)
			}

			if got := program.Get(t.Context(), paths[len(paths)-1]+"?"+address); got != "7" || strings.Contains(program.Log(), "closed an idle socket") {
				t.Errorf("got %q, and the log %q", got, program.Log())
			}
		})
	}
}

func TestPoolOnV8IsSharedAgainAfterHandledErrors(t *testing.T) {
	t.Parallel()
	address, _ := startEchoServer(t)
	program := v8test.Start(t, socketsScript, echoPath, withTCPRule(address))
	for range 3 {
		program.Get(t.Context(), "/discard?"+address)
	}

	awaitV8(t, "the pool to keep its socket", func() bool {
		before := program.Get(t.Context(), "/opened")
		for range 2 {
			time.Sleep(noticeTime)
			program.Get(t.Context(), "/pool?"+address)
		}
		return program.Get(t.Context(), "/opened") == before
	})
}

func TestForgottenClientsOnV8StopReconnecting(t *testing.T) {
	t.Parallel()
	const requests = 30
	address, open := startEchoServer(t)
	program := v8test.Start(t, socketsScript, echoPath, withTCPRule(address))
	for range requests {
		program.Get(t.Context(), "/reconnecting?"+address)
	}

	awaitV8(t, "the clients to settle", func() bool {
		before := program.Get(t.Context(), "/opened")
		time.Sleep(time.Second)
		return open.Load() <= 10 && program.Get(t.Context(), "/opened") == before
	})
	if n, err := strconv.Atoi(program.Get(t.Context(), "/opened")); err != nil || n > 2*requests {
		t.Errorf("the clients have opened %d sockets: %v", n, err)
	}
}
