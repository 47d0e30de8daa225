// Command poison measures how many nodes a fatal revision crashes before its rollout stops. It runs four nodes
// in two regions as child processes and restarts them when they die. To simulate the crash, a node sends itself
// SIGKILL one second after loading the bundle whose digest is in POISON.
//
// The result is the number of nodes that died at least once. Afterwards, every node must serve the previous
// revision. The command needs bin/perigee to compile modules.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	crashDelay        = time.Second // delay between loading the fatal module and crashing
	roundTimeout      = 90 * time.Second
	measurementRounds = 3
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == "node" {
		if err := runNode(node.Dir(os.Args[2])); err != nil {
			fmt.Fprintln(os.Stderr, "node:", err)
			os.Exit(1)
		}
		return
	}
	worst := 0
	for range measurementRounds {
		harmed, err := countCrashedNodes(context.Background())
		if err != nil {
			fmt.Fprintln(os.Stderr, "poison:", err)
			os.Exit(1)
		}
		worst = max(worst, harmed)
	}
	fmt.Println("poisoned_nodes", worst)
	fmt.Println("poisoned_nodes_trials", measurementRounds)
}

// crashOnLoadHandler is a log handler that kills the process after the fatal module is loaded.
type crashOnLoadHandler struct {
	slog.Handler
	digest string
}

func (k crashOnLoadHandler) Enabled(context.Context, slog.Level) bool { return true }

func (k crashOnLoadHandler) Handle(_ context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		if r.Message == "revision loaded" && a.Key == "digest" && a.Value.String() == k.digest {
			time.AfterFunc(crashDelay, func() { _ = syscall.Kill(os.Getpid(), syscall.SIGKILL) })
		}
		return true
	})
	return nil
}

func (k crashOnLoadHandler) WithAttrs([]slog.Attr) slog.Handler { return k }

func runNode(dir node.Dir) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	admit, err := filepath.Abs("bin/perigee")
	if err != nil {
		return err
	}
	n, err := node.New(node.Config{
		Dir:       dir,
		Listen:    os.Getenv("LISTEN"),
		Advertise: os.Getenv("LISTEN"),
		Admit:     []string{admit, "admit"},
		Logger:    slog.New(crashOnLoadHandler{Handler: slog.DiscardHandler, digest: os.Getenv("POISON")}),
	})
	if err != nil {
		return err
	}
	return n.Run(ctx)
}

// supervisedNode is a node process that is restarted whenever it crashes.
type supervisedNode struct {
	dir    node.Dir
	listen string
	env    []string

	mu      sync.Mutex
	cmd     *exec.Cmd
	crashes int
	stopped bool
	done    chan struct{}
}

func (p *supervisedNode) start() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	p.done = make(chan struct{})
	started := make(chan error, 1)
	go func() {
		defer close(p.done)
		for first := true; ; first = false {
			p.mu.Lock()
			if p.stopped {
				p.mu.Unlock()
				return
			}
			p.cmd = exec.Command(self, "node", string(p.dir))
			p.cmd.Env, p.cmd.Stderr = append(append(os.Environ(), "LISTEN="+p.listen), p.env...), os.Stderr
			err := p.cmd.Start()
			p.mu.Unlock()
			if first {
				started <- err
			}
			if err != nil {
				return
			}
			err = p.cmd.Wait()
			p.mu.Lock()
			if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && !p.stopped {
				p.crashes++
			}
			p.mu.Unlock()
		}
	}()
	return <-started
}

func (p *supervisedNode) stop() {
	p.mu.Lock()
	p.stopped = true
	if p.cmd != nil && p.cmd.Process != nil {
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
	}
	p.mu.Unlock()
	<-p.done
}

func (p *supervisedNode) client() *admin.Client {
	return admin.NewSocketClient(admin.SocketPath(p.dir.Socket()))
}

// countCrashedNodes runs one cluster and returns the number of nodes that crashed.
func countCrashedNodes(ctx context.Context) (crashed int, err error) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	tmp, err := os.MkdirTemp("", "poison-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(tmp)
	good, err := pack(filepath.Join(tmp, "good"), wasmtest.Answer("good"))
	if err != nil {
		return 0, err
	}
	bad, err := pack(filepath.Join(tmp, "bad"), wasmtest.Answer("bad"))
	if err != nil {
		return 0, err
	}
	c := &cluster{tempDir: tmp, env: []string{"POISON=" + bad.Digest.String()}}
	defer c.stop()
	if err := c.initCluster(ctx); err != nil {
		return 0, err
	}
	for _, region := range []perigee.Region{"fra", "wdc", "wdc"} {
		if err := c.join(ctx, region); err != nil {
			return 0, err
		}
	}
	if err := c.deploy(ctx, good, admin.DeployOptions{Rollout: placement.RolloutAll}); err != nil {
		return 0, err
	}
	if err := c.waitForStatus(ctx, "wait for the working revision on all nodes", func(f *admin.FunctionStatus) bool { return f.Ready() && f.Rollout == nil && len(f.Replicas) == 4 }); err != nil {
		return 0, err
	}
	if err := c.deploy(ctx, bad, admin.DeployOptions{}); err != nil {
		return 0, err
	}
	if err := c.waitForStatus(ctx, "wait for the rollout to stop", func(f *admin.FunctionStatus) bool {
		return f.Rollout != nil && f.Rollout.Stage == placement.StageStopped
	}); err != nil {
		return 0, err
	}
	for _, p := range c.nodes {
		if err := c.waitForResponse(ctx, p, "good"); err != nil {
			return 0, err
		}
		p.mu.Lock()
		if p.crashes > 0 {
			crashed++
		}
		p.mu.Unlock()
	}
	return crashed, nil
}

type cluster struct {
	tempDir  string
	env      []string
	nodes    []*supervisedNode
	operator *admin.UserClient
}

func (c *cluster) stop() {
	for _, p := range c.nodes {
		p.stop()
	}
}

func (c *cluster) startNode(ctx context.Context, dir node.Dir, listen string) error {
	p := &supervisedNode{dir: dir, listen: listen, env: c.env}
	if err := p.start(); err != nil {
		return err
	}
	c.nodes = append(c.nodes, p)
	return retry(ctx, "wait for all nodes to see each other", func() error {
		for _, p := range c.nodes {
			s, err := p.client().Status(ctx)
			if err == nil && s.Alive < len(c.nodes) {
				err = fmt.Errorf("only %d of %d nodes are alive", s.Alive, len(c.nodes))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (c *cluster) initCluster(ctx context.Context) error {
	dir := node.Dir(filepath.Join(c.tempDir, "n0"))
	f, err := node.Found(node.FoundConfig{Dir: dir, Region: "fra", Domain: "localhost"})
	if err != nil {
		return err
	}
	listen, err := freeport.Addr("127.0.0.1")
	if err != nil {
		return err
	}
	if err := c.startNode(ctx, dir, listen); err != nil {
		return err
	}
	c.operator, err = admin.NewUserClient(c.nodes[0].client(), f.Operator, f.Genesis)
	return err
}

func (c *cluster) join(ctx context.Context, region perigee.Region) error {
	token, err := c.operator.CreateToken(ctx, admin.TokenSpec{Kind: record.TokenNode, Region: region})
	if err != nil {
		return err
	}
	dir := node.Dir(filepath.Join(c.tempDir, fmt.Sprintf("n%d", len(c.nodes))))
	socket, err := node.ListenMesh("127.0.0.1:0")
	if err != nil {
		return err
	}
	listen := socket.LocalAddr().String()
	_, err = join.Join(ctx, join.JoinConfig{Dir: dir, Token: token, Socket: socket})
	socket.Close()
	if err != nil {
		return err
	}
	return c.startNode(ctx, dir, listen)
}

// packedFunction is the manifest and bundle of a function to deploy.
type packedFunction struct {
	*perigee.Manifest
	*bundle.Archive
}

func pack(dir string, wasm []byte) (f packedFunction, err error) {
	manifest := []byte("name = \"shop\"\nwasm = \"a.wasm\"\n[placement]\nwarm = { fra = 2, wdc = 2 }\n")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return f, err
	}
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "perigee.toml"), manifest, 0o644), os.WriteFile(filepath.Join(dir, "a.wasm"), wasm, 0o644)); err != nil {
		return f, err
	}
	if f.Manifest, err = bundle.LoadManifest(dir); err != nil {
		return f, err
	}
	f.Archive, err = bundle.Pack(dir, f.Manifest)
	return f, err
}

func (c *cluster) deploy(ctx context.Context, f packedFunction, opt admin.DeployOptions) error {
	body := f.Open()
	defer body.Close()
	_, err := c.operator.DeployWith(ctx, opt, f.Manifest, f.Digest, perigee.Bytes(f.Size), body, nil)
	return err
}

// waitForStatus polls the function's status until ok accepts it. It queries the last node, which did not receive the
// deploy.
func (c *cluster) waitForStatus(ctx context.Context, what string, ok func(*admin.FunctionStatus) bool) error {
	return retry(ctx, what, func() error {
		f, _, err := c.nodes[len(c.nodes)-1].client().Function(ctx, "shop")
		if err == nil && !ok(f) {
			err = fmt.Errorf("rollout: %s; replicas: %+v", f.Rollout.Text(), f.Replicas)
		}
		return err
	})
}

func (c *cluster) waitForResponse(ctx context.Context, p *supervisedNode, want string) error {
	return retry(ctx, "wait for a node to respond with "+want, func() error {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://shop/", nil)
		if err != nil {
			return err
		}
		resp, err := p.client().Invoke(ctx, "shop", r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err == nil && string(b) != want {
			err = fmt.Errorf("unexpected response: status %d, body %q", resp.StatusCode, b)
		}
		return err
	})
}

func retry(ctx context.Context, what string, f func() error) error {
	for {
		err := f()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", what, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
