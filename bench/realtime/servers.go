//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	function    = "app"
	appDir      = "bench/realtime/testdata/app"
	packagesDir = "bin/realtime" // where the Makefile installs workerd
)

// server runs the program in appDir.
type server struct {
	prefix     string // prefix of the names of its figures
	addr, host string
	pid        int
	client     *http.Client // the client for a node in a network namespace; otherwise nil
}

var client = &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 16}}

// call calls a method of a Counter. It uses POST, which neither Go's client nor a gateway repeats once it may have started.
func (s server) call(ctx context.Context, counter, method string) (int, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.addr+"/counter/"+counter+"/"+method, nil)
	if err != nil {
		return 0, err
	}
	r.Host = s.host
	resp, err := cmp.Or(s.client, client).Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return 0, errors.Join(err, fmt.Errorf("%s of %s: %s: %.300s", method, counter, resp.Status, text))
	}
	return strconv.Atoi(string(text))
}

// awaitCall repeats a call until it succeeds.
func (s server) awaitCall(ctx context.Context, counter, method string) (n int, err error) {
	err = await(ctx, func() error { n, err = s.call(ctx, counter, method); return err })
	return n, err
}

func gateway(c *survive.Cluster, i int) server {
	url, host := c.Gateway(i, function)
	return server{addr: strings.TrimPrefix(url, "http://"), host: host, pid: c.PID(i)}
}

// sharedCodeDir returns the directory of compiled code that the nodes share with `perigee dev`.
func sharedCodeDir() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	code := filepath.Join(cache, "perigee", "code")
	return code, os.MkdirAll(code, 0o700)
}

// withEmptyCluster starts a new cluster in dir, which also receives its log.
func (b *bench) withEmptyCluster(ctx context.Context, dir string, nodes int, use func(*survive.Cluster) error) error {
	code, err := sharedCodeDir()
	code = cmp.Or(b.codeDir, code)
	if err := errors.Join(err, os.MkdirAll(dir, 0o700), os.MkdirAll(code, 0o700)); err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	c, err := survive.ClusterConfig{
		Program: b.program,
		Dir:     dir,
		Host:    b.host,
		Nodes:   nodes,
		Log:     log,
		CodeDir: code,
	}.Start(ctx)
	if err != nil {
		return err
	}
	defer c.Kill()
	return use(c)
}

// withCluster is withEmptyCluster for a cluster that runs the program in appDir.
func (b *bench) withCluster(ctx context.Context, dir string, nodes int, use func(*survive.Cluster) error) error {
	app, err := filepath.Abs(appDir)
	if err != nil {
		return err
	}
	if nodes > 1 { // the parts with several nodes expect the objects at the primary
		app = filepath.Join(dir, "app")
		err := errors.Join(os.CopyFS(app, os.DirFS(appDir)), os.WriteFile(filepath.Join(app, "perigee.toml"), []byte(`object_placement = "primary"`), 0o644))
		if err != nil {
			return err
		}
	}
	return b.withEmptyCluster(ctx, dir, nodes, func(c *survive.Cluster) error {
		if err := serve.Run(c.Command(ctx, "deploy", app, "--timeout", "10m")); err != nil {
			return err
		}
		for i := range nodes {
			if _, err := gateway(c, i).awaitCall(ctx, "first", "write"); err != nil {
				return err
			}
		}
		return use(c)
	})
}

// workerdConfig stores the objects on disk, with a sync before each response that follows a write.
const workerdConfig = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "app", worker = (
      modules = [(name = "app", esModule = embed "worker.js")], compatibilityDate = "2026-04-01",
      durableObjectNamespaces = [(className = "Counter", uniqueKey = "counter", enableSql = true), (className = "Room", uniqueKey = "room", enableSql = true)],
      durableObjectStorage = (localDisk = "disk"),
      bindings = [(name = "COUNTERS", durableObjectNamespace = "Counter"), (name = "ROOMS", durableObjectNamespace = "Room")],
    )),
    (name = "disk", disk = (path = %q, writable = true)),
  ],
  sockets = [(name = "http", address = %q, http = (), service = "app")],
);
`

func (b *bench) withWorkerd(ctx context.Context, dir string, use func(server) error) error {
	addr, err := freeport.Addr(b.host)
	if err := errors.Join(err, os.CopyFS(dir, os.DirFS(appDir))); err != nil {
		return err
	}
	process, err := serve.StartWorkerd(ctx, packagesDir, dir, fmt.Sprintf(workerdConfig, dir, addr))
	if err != nil {
		return err
	}
	defer func() { _ = process.Process.Kill(); _ = process.Wait() }()
	s := server{prefix: "workerd_", addr: addr, host: "app.test", pid: process.Process.Pid}
	if _, err := s.awaitCall(ctx, "first", "write"); err != nil {
		return fmt.Errorf("start workerd: %w", err)
	}
	return use(s)
}

// withServers calls use with workerd and a single node, in that order.
func (b *bench) withServers(ctx context.Context, dir string, use func([2]server) error) error {
	return b.withWorkerd(ctx, filepath.Join(dir, "workerd"), func(workerd server) error {
		return b.withCluster(ctx, filepath.Join(dir, "perigee"), 1, func(c *survive.Cluster) error {
			return use([2]server{workerd, gateway(c, 0)})
		})
	})
}
