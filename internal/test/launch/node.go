// Package launch runs real nodes and other servers as child processes, for tests and benchmarks.
package launch

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Node runs the perigee command in the directory of one node.
type Node struct {
	Program string // an absolute path
	Dir     string
	Env     []string  // added to the environment
	Log     io.Writer // receives the output of the running node; nil discards it
}

// Listeners has the addresses of a node. An empty one is disabled, except that Mesh is required.
type Listeners struct{ Mesh, HTTPS, HTTP, Admin string }

// Flags returns the flags for Init, or for a Server that joins a cluster.
func (l Listeners) Flags() []string {
	return []string{"--listen", l.Mesh, "--https", l.HTTPS, "--http", l.HTTP, "--admin-http", l.Admin}
}

// Command returns a command that does not see the user's own contexts and keys, and may destroy data.
func (n Node) Command(ctx context.Context, args ...string) *exec.Cmd {
	c := exec.CommandContext(ctx, n.Program, args...)
	c.Dir = n.Dir
	c.Env = slices.Concat(c.Environ(), []string{"PERIGEE_HOME=" + filepath.Join(n.Dir, "home"), "PERIGEE_YES=1"}, n.Env)
	return c
}

// Run runs a command and returns its output, which an error includes too.
func (n Node) Run(ctx context.Context, args ...string) (string, error) {
	out, err := n.Command(ctx, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("perigee %v: %w\n%s", args, err, out)
	}
	return string(bytes.TrimSpace(out)), nil
}

// Init creates a cluster with this node as its first one.
func (n Node) Init(ctx context.Context, region string, flags ...string) error {
	_, err := n.Run(ctx, append([]string{"cluster", "init", "--region", region}, flags...)...)
	return err
}

// Invite returns a token with which another node can join this one's cluster.
func (n Node) Invite(ctx context.Context, region string) (string, error) {
	out, err := n.Run(ctx, "token", "create", "--region", region)
	for line := range strings.Lines(out) {
		if token := strings.TrimSpace(line); strings.HasPrefix(token, "pgt1_") {
			return token, nil
		}
	}
	return "", cmp.Or(err, fmt.Errorf("perigee token create printed no token: %s", out))
}

// Server returns the command that runs the node until ctx is done.
func (n Node) Server(ctx context.Context, flags ...string) *exec.Cmd {
	c := n.Command(ctx, append([]string{"node", "run", "--config", "node.toml"}, flags...)...)
	c.Stdout, c.Stderr = n.Log, n.Log
	return c
}
