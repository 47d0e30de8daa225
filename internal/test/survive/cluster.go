package survive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// ClusterConfig describes a cluster of real nodes on this machine.
type ClusterConfig struct {
	Program string    // the perigee binary
	Dir     string    // parent of the node directories
	Host    string    // loopback address of all listeners; default 127.0.0.1
	Nodes   int       // 1 to 3
	Log     io.Writer // receives the node logs
	CodeDir string    // compiled code that the nodes share, which saves compiling an engine on each; optional

	Settings string // lines for the node.toml of the first node; optional

	Writes []WriteKind // what the tests of faults write; default BucketWrites
}

// Cluster is a set of `perigee node run` processes. Its methods identify a node by its position in the start order.
type Cluster struct {
	dir      string
	machines []*nodeProcess
	writes   []WriteKind
}

// Start creates a cluster and waits until its nodes agree on its members.
func (cfg ClusterConfig) Start(ctx context.Context) (_ *Cluster, err error) {
	c := &Cluster{dir: cfg.Dir, writes: cfg.Writes}
	if c.writes == nil {
		c.writes = BucketWrites
	}
	defer func() {
		if err != nil {
			c.Kill()
		}
	}()
	for _, region := range []perigee.Region{"fra", "wdc", "syd"}[:cfg.Nodes] {
		m := &nodeProcess{
			program:  cfg.Program,
			dir:      filepath.Join(cfg.Dir, string(region)),
			region:   region,
			host:     cfg.Host,
			httpAddr: "any",
			log:      cfg.Log,
		}
		if err := os.MkdirAll(m.dir, 0o700); err != nil {
			return nil, err
		}
		if cfg.CodeDir != "" {
			if err := errors.Join(os.Mkdir(string(m.dataDir()), 0o700), os.Symlink(cfg.CodeDir, m.dataDir().Path("code"))); err != nil {
				return nil, err
			}
		}
		if c.machines = append(c.machines, m); len(c.machines) > 1 {
			err = m.join(ctx, c.machines[0])
		} else if err = errors.Join(m.initCluster(ctx), m.addSettings(cfg.Settings)); err == nil {
			err = m.start(ctx)
		}
		if err != nil {
			return nil, err
		}
	}
	return c, c.waitConverged(ctx)
}

// waitConverged waits until all nodes have the same state.
func (c *Cluster) waitConverged(ctx context.Context) error {
	return retry(ctx, func() error {
		var first perigee.Digest
		for i, m := range c.machines {
			s, err := m.operator.Status(ctx)
			if i == 0 {
				first = s.State
			}
			if err == nil && (s.State != first || s.Alive < len(c.machines)) {
				err = fmt.Errorf("%s has not converged with %s; it sees %d live nodes", m.region, c.machines[0].region, s.Alive)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// Deploy deploys a function that answers every request with 200. manifest holds the settings other than name and wasm.
func (c *Cluster) Deploy(ctx context.Context, name, manifest string) error {
	return c.deploy(ctx, c.machines[0], name, wasmtest.Answer("ok"), manifest)
}

func (c *Cluster) deploy(ctx context.Context, via *nodeProcess, name string, wasm []byte, manifest string) error {
	dir := filepath.Join(c.dir, "functions", name)
	err := errors.Join(os.MkdirAll(dir, 0o700),
		os.WriteFile(filepath.Join(dir, "perigee.toml"), fmt.Appendf(nil, "name = %q\nwasm = \"a.wasm\"\n%s", name, manifest), 0o600),
		os.WriteFile(filepath.Join(dir, "a.wasm"), wasm, 0o600))
	if err != nil {
		return err
	}
	m, err := bundle.LoadManifest(dir)
	if err != nil {
		return err
	}
	archive, err := bundle.Pack(dir, m)
	if err != nil {
		return err
	}
	body := archive.Open()
	defer body.Close()
	_, err = via.operator.Deploy(ctx, m, archive.Digest, perigee.Bytes(archive.Size), body, nil)
	return err
}

// WaitReplicated waits until every node is a current voter for a function's state, and returns the primary.
func (c *Cluster) WaitReplicated(ctx context.Context, function string) (primary int, err error) {
	err = retry(ctx, func() error {
		r, err := c.machines[0].operator.StateReplication(ctx, function)
		if err != nil {
			return err
		}
		if r == nil || r.Changing || len(r.Replicas) != len(c.machines) || slices.ContainsFunc(r.Replicas, func(r perigee.Replica) bool { return !r.Voter || !r.Current }) {
			return fmt.Errorf("the state of %s is not replicated to all nodes: %#v", function, r)
		}
		primary = slices.IndexFunc(c.machines, func(m *nodeProcess) bool { return m.id == r.Primary })
		return nil
	})
	return primary, err
}

// DataDir returns a node's data directory.
func (c *Cluster) DataDir(i int) join.Dir { return c.machines[i].dataDir() }

// Gateway returns the URL of a node's HTTP listener, and the host name of a function.
func (c *Cluster) Gateway(i int, function string) (url, host string) {
	return "http://" + c.machines[i].httpAddr, function + "." + domain
}

// Command returns a command line that manages the cluster through its first node.
func (c *Cluster) Command(ctx context.Context, args ...string) *exec.Cmd {
	m := c.machines[0]
	cmd := exec.CommandContext(ctx, m.program, args...)
	cmd.Dir, cmd.Env = m.dir, append(cmd.Environ(), "PERIGEE_HOME="+filepath.Join(m.dir, "home"))
	return cmd
}

// StateDir returns the directory in which a node stores the functions' state.
func (c *Cluster) StateDir(i int) string { return c.machines[i].stateDir() }

// PID returns the ID of a node's process.
func (c *Cluster) PID(i int) int { return c.machines[i].pid }

// KillNode sends SIGKILL to a node and waits until it has exited.
func (c *Cluster) KillNode(i int) { c.machines[i].kill() }

// StartNode starts a node after KillNode, and waits until it is ready.
func (c *Cluster) StartNode(ctx context.Context, i int) error { return c.machines[i].start(ctx) }

// Kill sends SIGKILL to all nodes and waits until they have exited.
func (c *Cluster) Kill() {
	for _, m := range c.machines {
		m.kill()
	}
}

// Restart starts all nodes after Kill, and waits until they are ready.
func (c *Cluster) Restart(ctx context.Context) error {
	results := make(chan error)
	for _, m := range c.machines {
		go func() { results <- m.start(ctx) }()
	}
	var err error
	for range c.machines {
		err = errors.Join(err, <-results)
	}
	return err
}

// Reconfigure adds lines to the node.toml of every node, and restarts the cluster.
func (c *Cluster) Reconfigure(ctx context.Context, settings string) error {
	c.Kill()
	for _, m := range c.machines {
		if err := m.addSettings(settings); err != nil {
			return err
		}
	}
	return c.Restart(ctx)
}
