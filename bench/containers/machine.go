package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// machine is a node and a sandbox service, each in its own process.
type machine struct {
	launch.Node
	addr    string // the node serves plain HTTP here
	pid     int    // the node's process, which an upgrade replaces
	admin   *admin.Client
	service *sandbox.Service
}

// withMachine runs measure on a new machine. After an error, it keeps the node's log.
func withMachine(ctx context.Context, measure func(context.Context, *machine) error) (err error) {
	m := &machine{}
	m.Program = filepath.Join(buildsDir, "../perigee")
	if m.Dir, err = os.MkdirTemp("", "containers-"); err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(m.Dir, "node.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	m.Log = log
	if m.service, err = sandbox.StartDevelopment(ctx, slog.New(slog.NewTextHandler(log, nil))); err != nil {
		return err
	}
	defer m.service.Close()
	if err := m.configure(ctx); err != nil {
		return err
	}
	err = m.startNode(ctx)
	if err == nil {
		err = measure(ctx, m)
	}
	m.killNode()
	if err != nil {
		return fmt.Errorf("%w\nthe node's log is %s", err, log.Name())
	}
	return os.RemoveAll(m.Dir)
}

func (m *machine) configure(ctx context.Context) error {
	mesh, err := freeport.Addr("127.0.0.1")
	if err != nil {
		return err
	}
	if err := m.Init(ctx, "fra", launch.Listeners{Mesh: mesh}.Flags()...); err != nil {
		return err
	}
	if m.addr, err = freeport.Addr("127.0.0.1"); err != nil {
		return err
	}
	m.admin = admin.NewSocketClient(filepath.Join(m.Dir, "data/admin.sock"))
	return os.WriteFile(filepath.Join(m.Dir, "node.toml"), fmt.Appendf(nil, settings, mesh, m.addr, m.service.Socket), 0o600)
}

const settings = `data_dir = "data"
listen = %q
http = %q
https = ""
admin_http = ""

[containers]
socket = %q
memory = "1024GiB"
`

func (m *machine) startNode(ctx context.Context) error {
	p, err := launch.Start(m.Server(ctx))
	if err != nil {
		return err
	}
	m.pid = p.PID()
	return p.Await(ctx, time.Minute, m.findNode)
}

// findNode asks the node for its process ID.
func (m *machine) findNode(ctx context.Context) error {
	status, err := m.admin.Status(ctx)
	if err == nil {
		m.pid = status.PID
	}
	return err
}

func (m *machine) killNode() {
	if m.pid == 0 {
		return
	}
	_ = syscall.Kill(m.pid, syscall.SIGKILL) // the node may have exited
	for isRunning(m.pid) {
		time.Sleep(10 * time.Millisecond)
	}
	m.pid = 0
}

// isRunning reports whether a process exists and is not a zombie.
func isRunning(pid int) bool {
	_, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	return !errors.Is(err, os.ErrNotExist)
}

// processes returns the node, the service and everything that the service has started.
func (m *machine) processes() []int { return append(serve.ProcessTree(m.service.PID()), m.pid) }

// deploy deploys a built app at http://NAME.test. Each setting is a line of the manifest.
func (m *machine) deploy(ctx context.Context, a *app, name string, settings ...string) error {
	if err := a.writeManifest(name, append(settings, fmt.Sprintf(`route = [{ host = "%s.test" }]`, name))...); err != nil {
		return err
	}
	_, err := m.Run(ctx, "deploy", a.projectDir())
	return err
}

// request sends a POST, which a gateway cannot repeat to hide a failure.
func (m *machine) request(ctx context.Context, name string) (edgeproxy.Receipt, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+m.addr, strings.NewReader("order"))
	if err != nil {
		return edgeproxy.Receipt{}, err
	}
	r.Host, r.Close = name+".test", true
	return send(http.DefaultClient, r)
}

// send sends a request that must succeed.
func send(client *http.Client, r *http.Request) (edgeproxy.Receipt, error) {
	resp, err := client.Do(r)
	if err != nil {
		return edgeproxy.Receipt{}, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %.300s", resp.Status, body)
	}
	receipt, _ := edgeproxy.ReceiptOf(resp.Header)
	return receipt, err
}
