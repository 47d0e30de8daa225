//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

const (
	setupTimeout = 10 * time.Minute     // an engine may have to be compiled
	regionalRTT  = 2 * time.Millisecond // between two machines in one region
	// voterSettling is how long the replicas must stay the same, because a nearer node replaces a voter only some
	// seconds after it has joined.
	voterSettling = 15 * time.Second
)

// world is a running scenario: a cluster, the machines of its users, and a payment API in Washington.
type world struct {
	*scenario
	dir string

	lab      *lab.Lab
	cluster  *cluster.Cluster
	machines map[perigee.Region]*lab.Node // the users' machines
	api      *http.Server
	postgres string // the server's address, if the site needs one
}

// start sets up the cluster and the site. The caller must call close, even after an error.
func (w *world) start(ctx context.Context, o options) error {
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	binary, code := o.binary, filepath.Join(cache, "perigee", "code")
	if w.released { // releases delete each other's compiled code
		binary = o.release
		code += fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte(binary)))
	}
	if w.compilesAlone {
		code = ""
	}

	// Builds use the caller's caches and package settings. PERIGEE_HOME still keeps the contexts apart.
	w.lab, err = lab.New(lab.Config{Binary: binary, Dir: w.dir, Env: []string{"HOME=" + os.Getenv("HOME")}})
	if err != nil {
		return err
	}
	w.machines = map[perigee.Region]*lab.Node{}
	for _, region := range w.users {
		if w.machines[region], err = w.lab.Node("user-"+string(region), region); err != nil {
			return err
		}
	}
	if err := w.startAPI(); err != nil {
		return err
	}
	if w.site == apps {
		if err := w.startPostgres(ctx); err != nil {
			return err
		}
	}
	if err := w.addNode(ctx, "fra", code); err != nil {
		return err
	}
	switch {
	case len(w.joining) == 0:
		return w.site.deploy(ctx, w)
	case w.firstVisits > 0:
		return w.deployOnCluster(ctx, code)
	}
	return w.deployAndGrow(ctx, code)
}

// deployOnCluster leaves the site unvisited.
func (w *world) deployOnCluster(ctx context.Context, code string) error {
	if err := w.grow(ctx, code); err != nil {
		return err
	}
	if err := w.site.deploy(ctx, w); err != nil {
		return err
	}

	// A new site has only one user here, whom the primary would follow.
	for _, function := range w.site.stateful {
		err := cluster.Until(ctx, setupTimeout, "hold the primary in Frankfurt", func() error {
			_, err := w.nodeIn("fra").Exec(ctx, "state", "move", function, "fra-1")
			return err
		})
		if err != nil {
			return err
		}
	}
	return w.awaitReplicas(ctx)
}

// deployAndGrow adds nodes to a site that already has users, so the chat rooms of their regions begin in Frankfurt.
func (w *world) deployAndGrow(ctx context.Context, code string) error {
	if err := w.site.deploy(ctx, w); err != nil {
		return err
	}
	var users errgroup.Group
	for _, machine := range w.machines {
		users.Go(func() error {
			_, err := visit(ctx, machine, w.nodeIn("fra").Node, w.site.steps)
			return err
		})
	}
	if err := users.Wait(); err != nil {
		return err
	}
	if err := w.grow(ctx, code); err != nil {
		return err
	}
	return w.awaitReplicas(ctx)
}

func (w *world) grow(ctx context.Context, code string) error {
	for _, region := range w.joining {
		if err := w.addNode(ctx, region, code); err != nil {
			return err
		}
	}
	return cluster.WaitInSync(ctx, setupTimeout, w.cluster.Members()...)
}

func (w *world) startAPI() error {
	machine, err := w.lab.Node("api", "wdc")
	if err != nil {
		return err
	}
	address := netip.AddrPortFrom(machine.Addr(), 8000).String()
	listener, err := machine.Listen(address)
	if err != nil {
		return err
	}
	w.api = &http.Server{Addr: address, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "ok") })}
	go w.api.Serve(listener)
	return nil
}

// addNode starts a node with the defaults of a machine with 2 GiB. It keeps its compiled engines in code, unless that is "".
func (w *world) addNode(ctx context.Context, region perigee.Region, code string) (err error) {
	id := perigee.NodeID(region + "-1")
	data := filepath.Join(w.dir, string(id), "data")
	if err := os.MkdirAll(data, 0o700); err != nil {
		return err
	}
	if code != "" {
		if err := errors.Join(os.MkdirAll(code, 0o700), os.Symlink(code, filepath.Join(data, "code"))); err != nil {
			return err
		}
	}
	config := filepath.Join(w.dir, string(id), "node.toml")
	allowed := strconv.Quote(w.api.Addr)
	if w.postgres != "" {
		allowed += ", " + strconv.Quote(w.postgres)
	}
	settings := fmt.Appendf(nil, "data_dir = \"data\"\nmemory = \"1GiB\"\noutbound_allow = [%s]\n", allowed)
	if w.cluster == nil {
		if w.cluster, err = cluster.Create(ctx, w.lab, id, region); err != nil {
			return err
		}
		first := w.cluster.Members()[0]
		err = errors.Join(first.Stop(ctx), os.WriteFile(config, settings, 0o600), first.Restart(ctx))
	} else if err = os.WriteFile(config, settings, 0o600); err == nil {
		_, err = w.cluster.Join(ctx, id, region, lab.NodeConfig{}, "--https", ":443")
	}
	if err != nil {
		return err
	}
	node := w.nodeIn(region).Node
	for _, other := range w.lab.Nodes() {
		if other != node && other.Region == region {
			w.lab.Link(node, other, lab.LinkConfig{RTT: regionalRTT})
		}
	}
	return nil
}

func (w *world) nodeIn(region perigee.Region) *cluster.Member {
	members := w.cluster.Members()
	return members[slices.IndexFunc(members, func(m *cluster.Member) bool { return m.Region == region })]
}

func (w *world) nearestGateway(user perigee.Region) *cluster.Member {
	if len(w.joining) == 0 {
		return w.nodeIn("fra")
	}
	return w.nodeIn(user)
}

// deploy copies a project from testdata unless that is "", adds or replaces files, and deploys the function.
func (w *world) deploy(ctx context.Context, function, project string, files map[string][]byte) error {
	dir := filepath.Join(w.dir, "projects", function)
	if project != "" {
		if err := os.CopyFS(dir, os.DirFS(filepath.Join(testdata, project))); err != nil {
			return err
		}
	}
	for name, content := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o644)); err != nil {
			return err
		}
	}
	// The command is killed if its thread ends, as a thread does after another goroutine has entered a namespace on it.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// This runs outside the lab's network, where pip can download packages.
	output, err := w.nodeIn("fra").Command(ctx, "deploy", dir, "--rollout", "all", "--timeout", setupTimeout.String()).CombinedOutput()
	if err != nil {
		return fmt.Errorf("deploy %s: %w: %s", function, err, output)
	}
	return nil
}

func (w *world) awaitReplicas(ctx context.Context) error {
	var functions errgroup.Group
	for _, function := range w.site.stateful {
		functions.Go(func() error { return w.awaitVoters(ctx, function) })
	}
	return functions.Wait()
}

func (w *world) awaitVoters(ctx context.Context, function string) error {
	changed := time.Now()
	return cluster.Until(ctx, setupTimeout, "wait for three voters", func() error {
		time.Sleep(200 * time.Millisecond)
		r, err := w.replication(ctx, function)
		if err != nil {
			return err
		}
		if r == nil || r.Guarantee != perigee.GuaranteeMajority || r.Changing {
			changed = time.Now()
		} else if len(w.joining) == 2 || time.Since(changed) > voterSettling { // three nodes leave no choice
			return nil
		}
		return fmt.Errorf("the replication is %+v", r)
	})
}

func (w *world) replication(ctx context.Context, function string) (*perigee.Replication, error) {
	return w.nodeIn("fra").Client.StateReplication(ctx, function)
}

// close stops everything that start has started. It may be called again.
func (w *world) close() {
	if w.api != nil {
		w.api.Close()
	}
	if w.lab != nil {
		w.lab.Close()
	}
	w.api, w.lab = nil, nil
}
