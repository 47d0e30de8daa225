package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/freeport"
)

var (
	caddy  = flag.String("caddy", "../bin/caddy", "path of Caddy")
	warmUp = flag.Int("warm-up", 1500, "number of requests before a server with V8 is measured")
	soak   = flag.Int("soak", 20_000, "number of requests over which SvelteKit's memory on V8 is measured")
)

// shopRequests use KV, D1 and a Durable Object on both engines.
var shopRequests = []program{shop("page"), shop("api"), shop("chatty"), shop("object")}

func shop(route string) program {
	f := function{copyTestdata("shop"), `source = "index.jsx"
state.sessions.binding = "KV"
sql.main = { binding = "DB", migrations = "migrations" }
objects.Cart.bindings = ["CART"]`}

	p := ordinary("shop_"+route, "/"+route, []string{"Cookie: session=abc"}, f)
	p.sameResponse = true
	return withV8(p)
}

// withV8 adds the program's first server with runtime = "v8", and puts a copy of its workerd behind Caddy.
func withV8(p program) program {
	if i := slices.IndexFunc(p.servers, func(s server) bool { return s.name == "workerd" }); i >= 0 {
		p.servers = append(p.servers, behindCaddy(p.servers[i]))
	}

	f := *p.servers[0].function
	f.settings = "runtime = \"v8\"\n" + strings.Replace(f.settings, perRequest, "", 1)
	p.servers = append(p.servers, onV8("v8", f, serve.Binary{}, "code"))
	return p
}

// onV8 is like onBinary, with workerd and the binary's own sandbox service.
func onV8(name string, f function, binary serve.Binary, codeName string) server {
	return server{
		name:     name,
		function: &f,
		backend: func(ctx context.Context, dir string) (*exec.Cmd, error) {
			return startSandbox(ctx, cmp.Or(binary.Path, "../bin/perigee"), dir)
		},
		start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
			workerd, err := serve.FindWorkerd(packagesDir)
			if err != nil {
				return nil, err
			}
			binary.Workerd, binary.Sandbox = workerd, filepath.Join(dir, "socket")
			return onBinary(name, f, binary, codeName).start(ctx, dir, addr)
		},
	}
}

func startSandbox(ctx context.Context, program, dir string) (*exec.Cmd, error) {
	socket := filepath.Join(dir, "socket")
	service := exec.CommandContext(ctx, program, "sandbox", "--development", "--dir", filepath.Join(dir, "sandbox"), "--socket", socket)
	if err := service.Start(); err != nil {
		return nil, err
	}

	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Second) {
		err := serve.Run(exec.CommandContext(ctx, program, "sandbox", "--check", "--socket", socket))
		if err == nil || time.Now().After(deadline) {
			return service, err
		}
	}
}

func behindCaddy(s server) server {
	var backendAddr string
	return server{
		name: "caddy_" + s.name,
		backend: func(ctx context.Context, dir string) (_ *exec.Cmd, err error) {
			if backendAddr, err = freeport.Addr(*ip); err != nil {
				return nil, err
			}
			return s.start(ctx, dir, backendAddr)
		},
		start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
			config := filepath.Join(dir, "caddy.json")
			if err := os.WriteFile(config, fmt.Appendf(nil, serve.CaddyProxyConfig, addr, backendAddr), 0o600); err != nil {
				return nil, err
			}
			c := exec.CommandContext(ctx, *caddy, "run", "--config", config)
			c.Env = []string{"HOME=" + dir}
			return c, c.Start()
		},
	}
}

// workerdPID returns 0 if the server has no such process.
func (s *runningServer) workerdPID() int {
	for _, pid := range s.processes() {
		if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(name) == "workerd\n" {
			return pid
		}
	}
	return 0
}

func (s *runningServer) repeatRequest(ctx context.Context, times int) error {
	for range times {
		if err := serve.Await(ctx, s.addr, host, s.target, s.headers...); err != nil {
			return err
		}
	}
	return nil
}

// reportV8Memory prints the most anonymous memory that the process has during a long run.
func (s *runningServer) reportV8Memory(ctx context.Context, program string) error {
	const requestsPerSample = 100
	pid, peakKiB := s.workerdPID(), 0

	for range *soak / requestsPerSample {
		if err := s.repeatRequest(ctx, requestsPerSample); err != nil {
			return err
		}
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		_, field, _ := strings.Cut(string(status), "RssAnon:")
		var kib int
		if _, err := fmt.Sscan(field, &kib); err != nil {
			return errors.New("the node has replaced the V8 process")
		}
		peakKiB = max(peakKiB, kib)
	}

	fmt.Printf("%s_v8_soak_mib %d\n", program, peakKiB>>10)
	return nil
}

// reportV8Start ends the process, and measures the request that waits for the next. That includes the pause after a crash.
func (s *runningServer) reportV8Start(ctx context.Context, program string) error {
	pid := s.workerdPID()
	if pid == 0 {
		return errors.New("the node has no V8 process")
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return err
	}
	for s.workerdPID() == pid {
		time.Sleep(time.Millisecond)
	}

	before, began := serve.ThreadTimes(s.processes()), time.Now()
	if err := s.repeatRequest(ctx, 1); err != nil {
		return err
	}
	fmt.Printf("%s_v8_first_response_ms %d\n", program, time.Since(began).Milliseconds())
	fmt.Printf("%s_v8_first_response_cpu_ms %d\n", program, serve.CPUSince(before, s.processes()).Milliseconds())
	return nil
}
