package sandbox_test

import (
	"archive/tar"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/sandboxtest"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

func newClient(t *testing.T) (*sandbox.Client, sandbox.Info) {
	t.Helper()
	c := sandbox.NewClient(sandboxtest.Start(t), t.Name())
	info, err := c.Info(t.Context())
	must(t, err)
	return c, info
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantLines(t *testing.T, got string, lines ...string) {
	t.Helper()
	if want := strings.Join(lines, "\n"); got != want {
		t.Errorf("output:\n%s\nwant:\n%s", got, want)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("error = %v, want one with %q", err, text)
	}
}

func TestProgramGetsItsEnvironmentAndStreams(t *testing.T) {
	c, _ := newClient(t)
	var stderr strings.Builder
	large := strings.Repeat("x", 100<<10)
	spec := sandbox.Spec{
		Env:    []string{"A=first", "A=last=ü", "L1=" + large, "L2=" + large, "L3=" + large},
		Dir:    "/app",
		Stdin:  strings.NewReader(large + "\n"),
		Stderr: &stderr,
	}
	p := sandboxtest.NewProbe(t, c, spec, "env A", "env L3", "pwd", "stdin", "write /dev/stderr", "exit 3")
	wantLines(t, strings.ReplaceAll(p.Run(), large, "large"), "last=ü", "large", "/app", "large")
	wantLines(t, stderr.String(), "written")
	wantLines(t, p.Exit().String(), "exit status 3")
	wantError(t, p.Start(t.Context()), "already been started")

	missing := sandboxtest.NewProbe(t, c, sandbox.Spec{Args: []string{"absent"}, Stderr: &stderr})
	missing.Run()
	if exit := missing.Exit(); exit.Code != 127 || !strings.Contains(stderr.String(), "absent") {
		t.Errorf("a missing program ended with %s and printed %q", exit, &stderr)
	}
}

func TestEachInstanceHasItsOwnHostName(t *testing.T) {
	c, _ := newClient(t)
	name := func() string {
		out := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "env HOSTNAME", "cat /proc/sys/kernel/hostname", "cat /etc/hostname", "cat /etc/hosts").Run()
		name, _, _ := strings.Cut(out, "\n")
		if strings.Count(out, name) != 4 {
			t.Errorf("the variable, the kernel and the files disagree:\n%s", out)
		}
		return name
	}
	if first, second := name(), name(); first == second {
		t.Errorf("two instances are named %q", first)
	}
}

func TestSignalsReachTheProgram(t *testing.T) {
	c, _ := newClient(t)
	handling := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "spawn sleep", "trap").Ready()
	must(t, handling.Signal(syscall.SIGTERM))
	wantLines(t, handling.Wait().String(), "exit status 0")
	wantLines(t, handling.Output(), "ready", "terminated")
	must(t, handling.Signal(syscall.SIGTERM))

	unprepared := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "echo ready", "sleep").Ready()
	must(t, unprepared.Signal(syscall.SIGTERM))
	wantLines(t, unprepared.Wait().String(), "exit status 143 (terminated)")
}

func TestUsageSurvivesAKill(t *testing.T) {
	c, _ := newClient(t)
	p := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "spawn spin 150", "allocate 20", "echo ready", "sleep").Ready()
	poll.Within(t, sandboxtest.Timeout, "usage includes the child's CPU time", func() bool {
		used, err := p.Usage()
		must(t, err)
		return used.CPU >= 100*time.Millisecond && used.Memory >= 16<<20
	})
	p.Close()
	if exit := p.Exit(); exit.Code != 137 || exit.OOM || exit.Err != nil || exit.CPU < 100*time.Millisecond {
		t.Errorf("exit = %#v", exit)
	}
}

func TestImageUsersWork(t *testing.T) {
	c, info := newClient(t)
	layers := []sandbox.Layer{sandboxtest.Layer(t,
		sandboxtest.File("etc/passwd", "root:x:0:0::/root:\napp:x:1000:1001::/home/app:\n"),
		sandboxtest.File("etc/group", "app:x:1001:\nextra:x:44:app\n"),
		sandboxtest.Entry{Header: tar.Header{Name: "home/app/", Mode: 0o700, Uid: 1000}},
	)}
	if !info.Users {
		wantLines(t, sandboxtest.NewProbe(t, c, sandbox.Spec{Layers: layers, User: "app"}, "env HOME", "write /home/app/file").Run(), "/home/app")
		return
	}
	named := sandboxtest.NewProbe(t, c, sandbox.Spec{Layers: layers, User: "app"}, "id", "env HOME", "write /home/app/file", "write /tmp/file", "write /file", "su 0")
	wantLines(t, named.Run(), "1000 1001 [44]", "/home/app", "open /file: permission denied", "operation not permitted")
	switching := sandboxtest.NewProbe(t, c, sandbox.Spec{Layers: layers}, "write /data", "chown /data", "su 1000", "write /data", "id", "write /dev/stdout")
	wantLines(t, switching.Run(), "1000 0 []", "written")
}

func TestInvalidSpecsAreRefused(t *testing.T) {
	c, _ := newClient(t)
	pipe := sandboxtest.Layer(t, sandboxtest.Entry{Header: tar.Header{Name: "etc/passwd", Typeflag: tar.TypeFifo}})
	for want, spec := range map[string]sandbox.Spec{
		`USER "absent" is invalid`: {User: "absent"},
		"use IDs below 65536":      {User: "100000"},
		`"KEY" is not text`:        {Env: []string{"KEY=\xff"}},
		"must be a regular file":   {Layers: []sandbox.Layer{pipe}},
		"use at most 127":          {Layers: make([]sandbox.Layer, 128)},
		"must be positive":         {CPU: -1},
	} {
		spec.Args, spec.Memory = []string{"probe"}, 64<<20
		_, err := c.Create(t.Context(), spec)
		wantError(t, err, want)
	}
}

func TestNodeConnectsToTheProgram(t *testing.T) {
	c, _ := newClient(t)
	p := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "serve localhost:80")
	if _, err := p.Dial(t.Context(), 80); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("before the start, Dial = %v", err)
	}
	p.Ready()
	for range 300 { // enough for the largest batch of sockets
		conn, err := p.Dial(t.Context(), 80)
		must(t, err)
		greeting, err := io.ReadAll(conn)
		must(t, errors.Join(err, conn.Close()))
		wantLines(t, string(greeting), "hello")
	}
	p.Close()
	_, err := p.Dial(t.Context(), 80)
	wantError(t, err, "the container has stopped")
}

func TestContainerSeesNeitherTheHostNorItsNeighbor(t *testing.T) {
	c, info := newClient(t)
	canary := filepath.Join(t.TempDir(), "canary")
	must(t, os.WriteFile(canary, nil, 0o644))
	host, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer host.Close()
	sandboxtest.NewProbe(t, c, sandbox.Spec{}, "write /tmp/neighbor", "write /dev/shm/neighbor", "write /bin/neighbor", "serve :8080").Ready()

	p := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "ls "+canary, "ls /tmp/*", "ls /dev/shm/*", "ls /bin/*", "dial 127.0.0.1:8080", "dial "+host.Addr().String())
	wantLines(t, p.Run(), "[]", "[]", "[]", "[/bin/probe]",
		"dial tcp 127.0.0.1:8080: connect: connection refused", "dial tcp "+host.Addr().String()+": connect: connection refused")
	if info.Runtime == "runsc" { // gVisor emulates /proc
		return
	}
	status := sandboxtest.NewProbe(t, c, sandbox.Spec{}, "cat /proc/self/status", "ls /proc/1/fd/*").Run()
	for _, want := range []string{"PPid:\t1\n", "NoNewPrivs:\t1", "Seccomp:\t2", "CapBnd:\t00000000000401fb", "[/proc/1/fd/0 /proc/1/fd/1 /proc/1/fd/2]"} {
		if !strings.Contains(status, want) {
			t.Errorf("the status lacks %q:\n%s", want, status)
		}
	}
}
