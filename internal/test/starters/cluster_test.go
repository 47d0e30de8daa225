package starters

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
)

const patience = 10 * time.Minute

// cluster is one node that can also run V8 and containers.
type cluster struct {
	node      launch.Node
	listeners launch.Listeners

	postgresAddr string // a free address that functions may connect to
}

func startCluster(t *testing.T, program string) *cluster {
	log, err := os.Create(filepath.Join(*workDir, "node.log"))
	must(t, err)
	defer log.Close()

	// The path of t.TempDir can be too long for a socket.
	dir, err := os.MkdirTemp("", "starters")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })

	c := &cluster{
		node:      launch.Node{Program: program, Dir: dir, Log: log},
		listeners: launch.Listeners{Mesh: freeAddr(t), HTTPS: freeAddr(t), HTTP: freeAddr(t)},
	}
	must(t, c.node.Init(t.Context(), "fra", append(c.listeners.Flags(), "--advertise", c.listeners.Mesh)...))
	c.shareCompiledEngines(t)

	c.postgresAddr = freeAddr(t)
	appendToFile(t, filepath.Join(dir, "node.toml"), fmt.Sprintf("outbound_allow = [%q]\n", c.postgresAddr))

	socket := filepath.Join(dir, "socket")
	appendToFile(t, filepath.Join(dir, "node.toml"), fmt.Sprintf("containers.socket = %q\n", socket))
	sandbox := c.node.Command(context.Background(), "sandbox", "--development", "--dir", filepath.Join(dir, "sandbox"), "--socket", socket)
	sandbox.Stdout, sandbox.Stderr = log, log
	c.startService(t, sandbox, "sandbox", "--check", "--socket", socket)
	c.startService(t, c.node.Server(context.Background()), "node", "ls")
	return c
}

// shareCompiledEngines gives the node the cache of `perigee dev`, which saves a minute for each engine.
func (c *cluster) shareCompiledEngines(t *testing.T) {
	cache, err := os.UserCacheDir()
	must(t, err)
	code := filepath.Join(cache, "perigee", "code")
	must(t, os.MkdirAll(code, 0o700))
	must(t, os.Symlink(code, filepath.Join(c.node.Dir, "data", "code")))
}

// startService runs a command until the test ends, and waits until perigee succeeds with the arguments in check.
func (c *cluster) startService(t *testing.T, cmd *exec.Cmd, check ...string) {
	process, err := launch.Start(cmd)
	must(t, err)
	t.Cleanup(func() { must(t, process.Stop(patience)) })
	must(t, process.Await(t.Context(), time.Minute, func(ctx context.Context) error {
		_, err := c.node.Run(ctx, check...)
		return err
	}))
}

func freeAddr(t *testing.T) string {
	addr, err := freeport.Addr("127.0.0.1")
	must(t, err)
	return addr
}

func appendToFile(t *testing.T, path, text string) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	must(t, err)
	defer file.Close()
	_, err = file.WriteString(text)
	must(t, err)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
