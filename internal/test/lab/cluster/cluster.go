//go:build linux

// Package cluster runs real Perigee clusters in a lab. It manages them through the command line, as an operator
// would, and inspects them through their admin sockets, which is faster.
//
// It starts no goroutines. The lab owns and terminates the processes.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/node/admin"
)

// Cluster is a Perigee cluster that runs in a lab. It is safe for concurrent use.
type Cluster struct {
	Lab *lab.Lab

	mu      sync.Mutex // guards members
	members []*Member  // in join order
}

// Member is a lab node that has joined the cluster.
type Member struct {
	*lab.Node
	ID     perigee.NodeID
	Client *admin.Client // connects to the node's admin socket
}

const (
	startTimeout = 60 * time.Second // timeout for starting or joining, long enough for a busy machine
	pollInterval = 10 * time.Millisecond

	// HTTP is the loopback address on which each node serves plain HTTP.
	HTTP = "127.0.0.1:8080"
)

// Create creates a cluster with one node. The flags are passed to `cluster init`.
func Create(ctx context.Context, l *lab.Lab, id perigee.NodeID, region perigee.Region, flags ...string) (*Cluster, error) {
	c := &Cluster{Lab: l}
	m, err := NewMember(c.Lab, id, region, lab.NodeConfig{})
	if err != nil {
		return nil, err
	}
	args := append([]string{"cluster", "init", "--region", string(region), "--id", string(id), "--https", "", "--http", HTTP, "--domain", "lab"}, flags...)
	if _, err := m.Exec(ctx, args...); err != nil {
		return nil, err
	}
	if err := m.Start("node", "run"); err != nil {
		return nil, err
	}
	return c, c.register(ctx, m)
}

// Join adds a node, using a token from the first node. The flags are passed to `node run`.
func (c *Cluster) Join(ctx context.Context, id perigee.NodeID, region perigee.Region, machine lab.NodeConfig, flags ...string) (*Member, error) {
	token, err := c.Token(ctx, region)
	if err != nil {
		return nil, err
	}
	return c.JoinWithToken(ctx, token, id, region, machine, flags...)
}

// Token creates a join token on the first node. The flags are passed to `token create`.
func (c *Cluster) Token(ctx context.Context, region perigee.Region, flags ...string) (string, error) {
	token, err := c.Members()[0].Exec(ctx, append([]string{"token", "create", "--region", string(region)}, flags...)...)
	return strings.TrimSpace(token), err
}

// JoinWithToken is like Join but uses an existing token.
func (c *Cluster) JoinWithToken(ctx context.Context, token string, id perigee.NodeID, region perigee.Region, machine lab.NodeConfig, flags ...string) (*Member, error) {
	m, err := NewMember(c.Lab, id, region, machine)
	if err != nil {
		return nil, err
	}
	if err := m.Start(append([]string{"node", "run", "--join", token, "--id", string(id), "--https", "", "--http", HTTP}, flags...)...); err != nil {
		return nil, err
	}
	return m, c.register(ctx, m)
}

// NewMember creates a machine with an admin client, and starts nothing.
func NewMember(l *lab.Lab, id perigee.NodeID, region perigee.Region, config lab.NodeConfig) (*Member, error) {
	n, err := l.NodeWithConfig(string(id), region, config)
	if err != nil {
		return nil, err
	}
	m := &Member{Node: n, ID: id}
	m.Client = admin.NewClient(&http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return n.Dial(ctx, "unix", filepath.Join(n.Dir, "data", "admin.sock"))
		},
		DisableKeepAlives: true, // the node may be killed and started again
	}, string(id))
	return m, nil
}

// register waits until a started node responds and adds it to the member list.
func (c *Cluster) register(ctx context.Context, m *Member) error {
	if err := m.WaitUp(ctx); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members = append(c.members, m)
	return nil
}

// WaitUp waits until the node responds on its admin socket.
func (m *Member) WaitUp(ctx context.Context) error {
	return Until(ctx, startTimeout, fmt.Sprintf("wait for node %s to respond", m.ID), func() error {
		if !m.Running() {
			return PermanentError(fmt.Errorf("the node exited; last log lines:\n%s", m.LogTail()))
		}
		_, err := m.Client.Status(ctx)
		return err
	})
}

// LogTail returns the last lines of the node's log.
func (m *Member) LogTail() string {
	const lines = 20
	b, err := os.ReadFile(m.LogPath())
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(b)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// Restart starts a stopped or killed node and waits until it responds.
func (m *Member) Restart(ctx context.Context) error {
	if err := m.Start("node", "run"); err != nil {
		return err
	}
	return m.WaitUp(ctx)
}

// Members returns all nodes, including stopped ones, in join order.
func (c *Cluster) Members() []*Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]*Member(nil), c.members...)
}

// Operator returns an admin client that uses the operator key and connects through via.
func (c *Cluster) Operator(ctx context.Context, via *Member) (*admin.UserClient, error) {
	key, err := identity.LoadKey(filepath.Join(c.Members()[0].Dir, "operator.key"))
	if err != nil {
		return nil, err
	}
	s, err := via.Client.Status(ctx)
	if err != nil {
		return nil, err
	}
	return admin.NewUserClient(via.Client, key, s.Record)
}

// WaitInSync waits until the members have identical metadata and see exactly each other as alive.
func WaitInSync(ctx context.Context, within time.Duration, members ...*Member) error {
	return Until(ctx, within, "wait for membership and metadata to converge", func() error {
		return checkSameState(ctx, members, func(m *Member, s admin.Status) error {
			if s.Alive != len(members) {
				return fmt.Errorf("node %s sees %d live nodes, want %d", m.ID, s.Alive, len(members))
			}
			return nil
		})
	})
}

// WaitSameMetadata waits until the members have identical metadata, regardless of membership.
func WaitSameMetadata(ctx context.Context, within time.Duration, members ...*Member) error {
	return Until(ctx, within, "wait for metadata to converge", func() error {
		return checkSameState(ctx, members, func(*Member, admin.Status) error { return nil })
	})
}

func checkSameState(ctx context.Context, members []*Member, also func(*Member, admin.Status) error) error {
	var first perigee.Digest
	for i, m := range members {
		s, err := m.Client.Status(ctx)
		if err != nil {
			return err
		}
		if i == 0 {
			first = s.State
		}
		if s.State != first {
			return fmt.Errorf("node %s has metadata digest %s, but node %s has %s", m.ID, s.State.Short(), members[0].ID, first.Short())
		}
		if err := also(m, s); err != nil {
			return err
		}
	}
	return nil
}

// Function holds a manifest and its bundle.
type Function struct {
	Manifest *perigee.Manifest
	Archive  *bundle.Archive
}

// NewFunction writes a function to a directory and packs it. It prepends the name and wasm keys to the
// manifest.
func NewFunction(dir, name string, wasm []byte, manifest string, files map[string][]byte) (*Function, error) {
	text := fmt.Sprintf("name = %q\nwasm = \"f.wasm\"\n%s\n", name, manifest)
	if err := errors.Join(
		os.MkdirAll(filepath.Join(dir, "public"), 0o755),
		os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(text), 0o644),
		os.WriteFile(filepath.Join(dir, "f.wasm"), wasm, 0o644),
	); err != nil {
		return nil, err
	}
	for name, b := range files {
		if err := os.WriteFile(filepath.Join(dir, "public", name), b, 0o644); err != nil {
			return nil, err
		}
	}
	m, err := bundle.LoadManifest(dir)
	if err != nil {
		return nil, err
	}
	if len(m.On) > 0 { // as a build would record; the modules of these tests serve clients and triggers alike
		m.Jobs = &perigee.Jobs{}
	}
	archive, err := bundle.Pack(dir, m)
	return &Function{m, archive}, err
}

// Deploy deploys f and returns when the cluster has acknowledged the deploy.
func (f *Function) Deploy(ctx context.Context, p *admin.UserClient) (admin.Deployed, error) {
	body := f.Archive.Open()
	defer body.Close()
	return p.Deploy(ctx, f.Manifest, f.Archive.Digest, perigee.Bytes(f.Archive.Size), body, nil)
}

// WaitWarm waits until each member reports the revision as live and as warm on all planned replicas.
func WaitWarm(ctx context.Context, within time.Duration, name string, rev perigee.RevisionID, members ...*Member) error {
	return Until(ctx, within, fmt.Sprintf("wait for revision %s of %s to be loaded on all replicas", rev, name), func() error {
		for _, m := range members {
			s, _, err := m.Client.Function(ctx, name)
			if err != nil {
				return err
			}
			if s.Live.ID != rev || !s.Ready() {
				return fmt.Errorf("node %s reports live revision %s with replicas %v", m.ID, s.Live.ID, s.Replicas)
			}
		}
		return nil
	})
}

// Gateway returns an HTTP client that connects to this node from inside its namespace.
func (m *Member) Gateway() *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return m.Dial(ctx, "tcp", HTTP) },
	}}
}

type permanentError struct{ error }

// PermanentError wraps an error so that Until stops retrying.
func PermanentError(err error) error { return permanentError{err} }

// Until retries f until it succeeds or the timeout passes. what describes the condition in the error.
func Until(ctx context.Context, within time.Duration, what string, f func() error) error {
	deadline := time.Now().Add(within)
	for {
		err := f()
		switch {
		case err == nil:
			return nil
		case errors.As(err, new(permanentError)):
			return fmt.Errorf("%s: %w", what, err)
		case time.Now().After(deadline):
			return fmt.Errorf("%s: timed out after %v: %w", what, within, err)
		case ctx.Err() != nil:
			return fmt.Errorf("%s: %w", what, context.Cause(ctx))
		}
		time.Sleep(pollInterval)
	}
}
