package apps

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/launch"
)

// toolEnv makes the tools reproducible, and stops them from contacting any host but the package registry.
var toolEnv = []string{
	"CI=1", "TZ=UTC", "DO_NOT_TRACK=1", "AWS_EC2_METADATA_DISABLED=true", "BETTER_AUTH_TELEMETRY=0", "DENO_NO_UPDATE_CHECK=1",
	"ASTRO_TELEMETRY_DISABLED=1", "ASTRO_DISABLE_UPDATE_CHECK=true", "NEXT_TELEMETRY_DISABLED=1", "NUXT_TELEMETRY_DISABLED=1",
	"NG_CLI_ANALYTICS=false", "TANSTACK_CLI_TELEMETRY_DISABLED=1",
	"WRANGLER_SEND_METRICS=false", "WRANGLER_HIDE_BANNER=true", "CLOUDFLARE_CF_FETCH_ENABLED=false",
	"npm_config_audit=false", "npm_config_fund=false", "npm_config_update_notifier=false", "npm_config_ignore_scripts=true",
	"npm_config_legacy_peer_deps=true", "npm_config_prefer_offline=true",
	"npm_config_before=2026-12-25", // pins the dependencies of generated projects, which have no lock file
}

// patience bounds each wait. It is generous because a first deploy compiles the engine.
const patience = 10 * time.Minute

func command(dir string, env []string, args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = slices.Concat(cmd.Environ(), toolEnv, env)
	return cmd
}

func run(t *testing.T, dir string, args ...string) {
	t.Helper()
	if out, err := command(dir, nil, args...).CombinedOutput(); err != nil {
		t.Fatalf("%v in %s: %v\n%s", args, dir, err, tail(string(out)))
	}
}

// server is a child process that listens on a port.
type server struct {
	log  string // file with its output
	stop func() // also called when the test ends
}

// startServer runs cmd with HOST and PORT taken from addr, and waits until it accepts connections there.
func startServer(t *testing.T, addr string, cmd *exec.Cmd) *server {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	check(t, err)
	defer log.Close()
	host, port, _ := net.SplitHostPort(addr)
	cmd.Env = append(cmd.Env, "HOST="+host, "PORT="+port)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that stop reaches its children too
	p, err := launch.Start(cmd)
	check(t, err)
	s := &server{log: log.Name(), stop: sync.OnceFunc(func() {
		select {
		case <-p.Exited():
			t.Logf("%v ended early with %v:\n%s", cmd.Args, cmd.ProcessState, lastWords(readFile(t, log.Name())))
		default:
		}
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM)
		select {
		case <-p.Exited():
		case <-time.After(5 * time.Second):
		}
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		waitFor(t, "the port "+addr+" to close", func() bool { return launch.Listening(addr)(context.Background()) != nil })
	})}
	t.Cleanup(s.stop)
	if err := p.Await(t.Context(), patience, launch.Listening(addr)); err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, tail(readFile(t, s.log)))
	}
	return s
}

func waitFor(t *testing.T, subject string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(25 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", subject)
		}
	}
}

// nextPort only grows, because a suite that runs beside another one may not have bound all of its ports yet.
var nextPort = 20000 + rand.IntN(10000)

// freeAddrs returns n unused loopback addresses. The ports are below the ephemeral range, so that no outgoing
// connection takes one while its server is being restarted.
func freeAddrs(t *testing.T, n int) (addrs []string) {
	for nextPort < 32767 {
		nextPort++
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", nextPort)); err == nil {
			l.Close()
			if addrs = append(addrs, l.Addr().String()); len(addrs) == n {
				return addrs
			}
		}
	}
	t.Fatal("not enough free ports")
	return nil
}

// tail shortens the output of a program for a test log.
func tail(text string) string { return text[max(0, len(text)-4000):] }

var crashReport = regexp.MustCompile(`(?m)^(panic|fatal error|runtime|SIG[A-Z]+):.*(\n.*){0,80}`)

// lastWords returns the start of a Go program's crash report, or else the end of its output.
func lastWords(output string) string { return cmp.Or(crashReport.FindString(output), tail(output)) }
