package main

import (
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	modelCanary   = time.Second
	modelPatience = 45 * time.Second // for every condition that must eventually hold
	modelPoll     = 100 * time.Millisecond
	modelPause    = time.Second // a longer pause of the process can break the links between its nodes
)

// commandCluster is an in-process cluster that commands reach through the nodes' admin sockets.
type commandCluster struct {
	*devcluster.Cluster
	t       *testing.T
	dir     string
	configs []string      // a node.toml for each node
	status  *admin.Client // the first node's client
	http    *http.Transport

	lastTick, lastPause atomic.Int64 // in Unix nanoseconds; see watchForPauses
}

func newCommandCluster(t *testing.T, nodes int, codeDir string) *commandCluster {
	return startCommandCluster(t, devcluster.Config{
		CodeDir: codeDir, Regions: []perigee.Region{"fra", "ams", "lon"}[:nodes], NoLatency: true, CanaryDuration: modelCanary, UnloadDelay: 500 * time.Millisecond,
	})
}

func startCommandCluster(t *testing.T, cfg devcluster.Config) *commandCluster {
	dir, err := os.MkdirTemp("/dev/shm", "perigee-model") // most of a command's time would otherwise go to fsync
	if err != nil {
		dir, err = os.MkdirTemp("", "model")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	cfg.Dir, cfg.Admit, cfg.PlainHTTP, cfg.Logger = dir, []string{os.Args[0], "admit"}, true, slog.New(slog.DiscardHandler)
	cluster, err := devcluster.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	c := &commandCluster{Cluster: cluster, t: t, dir: dir, status: cluster.Members()[0].Client(), http: &http.Transport{MaxIdleConnsPerHost: 100}}
	t.Cleanup(func() {
		c.http.CloseIdleConnections()
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := identity.SaveKey(filepath.Join(dir, operatorKeyFile), cluster.Operator().Key); err != nil {
		t.Fatal(err)
	}
	for _, m := range cluster.Members() {
		c.configs = append(c.configs, filepath.Join(dir, string(m.ID())+".toml"))
		write(t, c.configs[len(c.configs)-1], fmt.Sprintf("data_dir = %q\n", m.Dir))
	}
	c.lastTick.Store(time.Now().UnixNano())
	go c.watchForPauses()
	return c
}

// watchForPauses notes when a busy machine did not run this process for a while. Gateways then take a replica for dead,
// as they should after a second of silence.
func (c *commandCluster) watchForPauses() {
	for ; c.t.Context().Err() == nil; time.Sleep(modelPoll) {
		now := time.Now().UnixNano()
		if time.Duration(now-c.lastTick.Load()) > modelPause {
			c.lastPause.Store(now)
		}
		c.lastTick.Store(now)
	}
}

// pausedSince reports whether a pause of this process ended after t.
func (c *commandCluster) pausedSince(t time.Time) bool {
	return time.Since(time.Unix(0, c.lastTick.Load())) > modelPause || c.lastPause.Load() > t.UnixNano()
}

// get requests a path of a function through one gateway. The status is 0 if there was no response.
func (c *commandCluster) get(m *devcluster.Member, function, path, user string) (status int, body string) {
	r, _ := http.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://"+m.Node().HTTPAddr()+path, nil)
	r.Host = function + ".localhost"
	r.Header.Set("User", user)
	resp, err := c.http.RoundTrip(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b)
}

// eventually returns nil as soon as check does, or its last error after modelPatience.
func (c *commandCluster) eventually(check func() error) error {
	deadline := time.Now().Add(modelPatience)
	for pause := modelPoll; ; pause = min(pause*5/4, 2*modelPoll) {
		if err := check(); err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(pause)
	}
}

// disturb restarts nodes or waits for the garbage collection of bundles, and says which it did.
func (c *commandCluster) disturb(rng *rand.Rand, bundles map[perigee.Digest]bool) (what string, err error) {
	members := c.Members()
	switch rng.IntN(3) {
	case 0:
		// A node keeps a revision that it loaded on demand for another minute, so some bundles may outlast the wait.
		for deadline := time.Now().Add(5 * time.Second); c.collected(bundles) != nil && time.Now().Before(deadline); {
			time.Sleep(5 * modelPoll)
		}
		return "garbage collection", nil
	case 1:
		members = members[rng.IntN(len(members)):][:1]
	}
	what, stop := "restart of", (*devcluster.Member).Stop
	if rng.IntN(2) == 0 {
		what, stop = "crash of", (*devcluster.Member).Kill
	}
	var wg sync.WaitGroup
	for _, m := range members {
		what += " " + string(m.ID())
		wg.Go(func() {
			if err := stop(m); err != nil {
				c.t.Error(err)
			}
		})
	}
	wg.Wait()
	for _, m := range members {
		if err := c.Restart(c.t.Context(), m); err != nil {
			return what, err
		}
	}
	c.status = c.Members()[0].Client()
	return what, c.WaitInSync(c.t.Context())
}

// collected returns an error while a node stores one of the given bundles, although its View has no use for it.
func (c *commandCluster) collected(bundles map[perigee.Digest]bool) error {
	for _, m := range c.Members() {
		unneeded := maps.Clone(bundles)
		for _, fn := range m.View().Desired.Functions {
			for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
				delete(unneeded, rev.Bundle)
			}
			if fn.Split != nil {
				delete(unneeded, fn.Split.Candidate.Bundle)
			}
		}
		files, err := os.ReadDir(m.Dir.Path("bundles"))
		if err != nil {
			return err
		}
		for d := range unneeded {
			if slices.ContainsFunc(files, func(f os.DirEntry) bool { return strings.HasPrefix(f.Name(), d.String()) }) {
				return fmt.Errorf("%s still stores bundle %s", m.ID(), d.Short())
			}
		}
	}
	return nil
}

// environmentGuest returns a guest that responds with its environment. It traps if the path is longer than limit.
func environmentGuest(limit int) []byte {
	const greater, cond, unreachable, end, drop, load = 0x4b, "\x04\x40", 0x00, 0x0b, 0x1a, 0x28
	const sizes, pointers, buf = 0, 64, 4096
	c, call := wasmtest.Const, wasmtest.Call
	var m wasmtest.Module
	uri, write := m.Import("http_handler", "get_uri", "ii:i"), m.Import("http_handler", "write_body", "iii:")
	size, get := m.Import("wasi_snapshot_preview1", "environ_sizes_get", "ii:i"), m.Import("wasi_snapshot_preview1", "environ_get", "ii:i")
	m.Memory(1, 0)
	m.Export("handle_request", 0, m.Func(":I", 0,
		c(buf), c(100), call(uri), c(limit), greater, cond, unreachable, end,
		c(sizes), c(sizes+4), call(size), drop, c(pointers), c(buf), call(get), drop,
		c(1), c(buf), c(sizes+4), load, 2, 0, call(write), wasmtest.Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}
