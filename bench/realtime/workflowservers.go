//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	flowSource   = "bench/realtime/testdata/workflows"
	flowFunction = "flows"
	wranglerDir  = packagesDir + "/wrangler" // where the Makefile installs Wrangler
)

// observer is the server that each step calls.
type observer struct {
	addr string

	mu      sync.Mutex
	reports map[string][]report // by instance, in the order of arrival
}

type report struct {
	step int
	at   time.Time
}

// withObserver serves an observer while use runs.
func (b *bench) withObserver(use func(*observer) error) error {
	l, err := net.Listen("tcp", net.JoinHostPort(b.host, "0"))
	if err != nil {
		return err
	}
	o := &observer{addr: l.Addr().String(), reports: map[string][]report{}}
	mux := http.NewServeMux()
	mux.HandleFunc("/{instance}/{step}/{pause}", o.record)
	s := &http.Server{Handler: mux}
	go func() { _ = s.Serve(l) }() // it only ends when it is closed
	defer s.Close()
	return use(o)
}

func (o *observer) record(_ http.ResponseWriter, r *http.Request) {
	step, _ := strconv.Atoi(r.PathValue("step")) // the Worker sends numbers
	pause, _ := strconv.Atoi(r.PathValue("pause"))
	id := r.PathValue("instance")
	o.mu.Lock()
	o.reports[id] = append(o.reports[id], report{step, time.Now()})
	o.mu.Unlock()
	time.Sleep(time.Duration(pause) * time.Millisecond)
}

// of returns the reports of an instance.
func (o *observer) of(id string) []report {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clip(o.reports[id])
}

// awaitStep waits until each instance has reported a step. It fails if one makes no progress for two minutes.
func (o *observer) awaitStep(ctx context.Context, step int, ids ...string) error {
	for _, id := range ids {
		for seen := o.of(id); len(seen) == 0 || seen[len(seen)-1].step < step; seen = o.of(id) {
			err := await(ctx, func() error {
				if len(o.of(id)) == len(seen) {
					return fmt.Errorf("the instance %s has stopped after %d steps", id, len(seen))
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// flowParams are the parameters of an instance, which worker.ts describes.
type flowParams struct {
	Observer string `json:"observer"`
	Steps    int    `json:"steps"`
	Pause    int    `json:"pause"`
	After    string `json:"after,omitempty"`
}

type flowStatus struct {
	Status string
	Output []int
}

// flowServer runs the program in flowSource.
type flowServer struct {
	url, host string
	observer  *observer
}

func (s flowServer) post(ctx context.Context, body map[string]any, result any) error {
	text, _ := json.Marshal(body) // strings and numbers can be encoded
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url, bytes.NewReader(text))
	if err != nil {
		return err
	}
	r.Host = s.host
	resp, err := client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	answer, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return errors.Join(err, fmt.Errorf("%.200s: %s: %.300s", text, resp.Status, answer))
	}
	return json.Unmarshal(answer, result)
}

// create may be repeated, because createBatch skips the IDs that exist.
func (s flowServer) create(ctx context.Context, p flowParams, ids ...string) error {
	p.Observer = "http://" + s.observer.addr
	return s.post(ctx, map[string]any{"ids": ids, "params": p}, new(any))
}

func (s flowServer) send(ctx context.Context, id string, event int) error {
	return s.post(ctx, map[string]any{"ids": []string{id}, "event": event}, new(any))
}

// awaitStatus waits until an instance has a status, and returns its output.
func (s flowServer) awaitStatus(ctx context.Context, id, want string) ([]int, error) {
	var got flowStatus
	err := await(ctx, func() error {
		err := s.post(ctx, map[string]any{"ids": []string{id}}, &got)
		if err == nil && got.Status != want {
			err = fmt.Errorf("the instance %s is %s instead of %s", id, got.Status, want)
		}
		return err
	})
	return got.Output, err
}

// warmUp runs a short instance.
func (s flowServer) warmUp(ctx context.Context) error {
	id := fmt.Sprint("warm-", time.Now().UnixNano())
	if err := await(ctx, func() error { return s.create(ctx, flowParams{Steps: 5}, id) }); err != nil {
		return err
	}
	_, err := s.awaitStatus(ctx, id, "complete")
	return err
}

func instanceIDs(prefix string, count int) (ids []string) {
	for i := range count {
		ids = append(ids, fmt.Sprint(prefix, "-", i))
	}
	return ids
}

// flowCluster is a cluster that runs the program in flowSource.
type flowCluster struct {
	*survive.Cluster
	app      string
	observer *observer
	deploys  int
}

func (c *flowCluster) gateway(i int) flowServer {
	url, host := c.Gateway(i, flowFunction)
	return flowServer{url, host, c.observer}
}

// deploy makes a new revision live.
func (c *flowCluster) deploy(ctx context.Context) error {
	c.deploys++
	manifest := fmt.Sprintf("outbound = [%q]\nenv.VERSION = '%d'\n", "http://"+c.observer.addr, c.deploys)
	if err := os.WriteFile(filepath.Join(c.app, "perigee.toml"), []byte(manifest), 0o600); err != nil {
		return err
	}
	return serve.Run(c.Command(ctx, "deploy", c.app, "--rollout", "all", "--timeout", "10m"))
}

func (b *bench) withFlowCluster(ctx context.Context, dir string, nodes int, o *observer, use func(*flowCluster) error) error {
	c := &flowCluster{app: filepath.Join(dir, "app"), observer: o}
	code, err := sharedCodeDir()
	code = cmp.Or(b.codeDir, code)
	if err := errors.Join(err, os.MkdirAll(code, 0o700), os.CopyFS(c.app, os.DirFS(flowSource))); err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()

	c.Cluster, err = survive.ClusterConfig{Program: b.program, Dir: dir, Host: b.host, Nodes: nodes, Log: log, CodeDir: code}.Start(ctx)
	if err != nil {
		return err
	}
	defer c.Kill()
	if err := c.Reconfigure(ctx, fmt.Sprintf("outbound_allow = [%q]\n", o.addr)); err != nil {
		return err
	}

	if err := c.deploy(ctx); err != nil {
		return err
	}
	if err := c.gateway(0).warmUp(ctx); err != nil {
		return err
	}
	if _, err := c.WaitReplicated(ctx, flowFunction); err != nil {
		return err
	}
	return use(c)
}

func (b *bench) withWrangler(ctx context.Context, dir string, o *observer, use func(flowServer) error) error {
	addr, errAddr := freeport.Addr(b.host)
	program, errPath := filepath.Abs(wranglerDir + "/node_modules/wrangler/bin/wrangler.js")
	if err := errors.Join(errAddr, errPath, os.CopyFS(dir, os.DirFS(flowSource))); err != nil {
		return err
	}
	_, port, _ := net.SplitHostPort(addr)

	wrangler := exec.Command("node", program, "dev", "--local", "--ip", b.host, "--port", port, "--inspector-port", "0", "--log-level", "error")
	wrangler.Dir = dir
	wrangler.Stderr = os.Stderr
	wrangler.Env = append(os.Environ(), "CI=1", "XDG_CONFIG_HOME="+dir, "WRANGLER_SEND_METRICS=false", "WRANGLER_HIDE_BANNER=true", "CLOUDFLARE_CF_FETCH_ENABLED=false")
	wrangler.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // it starts workerd
	if err := wrangler.Start(); err != nil {
		return err
	}
	defer func() { _ = syscall.Kill(-wrangler.Process.Pid, syscall.SIGKILL); _ = wrangler.Wait() }()

	s := flowServer{"http://" + addr, addr, o}
	if err := s.warmUp(ctx); err != nil {
		return fmt.Errorf("start wrangler dev: %w", err)
	}
	return use(s)
}
