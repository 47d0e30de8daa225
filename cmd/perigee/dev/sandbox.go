package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
)

// lazySandbox starts a private sandbox service when the first container is deployed. Other projects need no OCI runtime.
type lazySandbox struct {
	socket string // the nodes use this path, which becomes a link to the service's socket
	logger *slog.Logger
	stderr io.Writer

	workerd *workerd.Executable // nil = the machine's, without an inspector

	mu      sync.Mutex // guards service
	service *sandbox.Service
}

// config sets no real memory budget, because the limits are not enforced here.
func (s *lazySandbox) config() worker.ContainerConfig {
	return worker.ContainerConfig{Socket: s.socket, Memory: 1024 * perigee.GiB, StartService: s.start, Workerd: s.workerd}
}

func (s *lazySandbox) start(ctx context.Context) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.service != nil {
		return nil
	}
	s.service, err = sandbox.StartDevelopment(context.WithoutCancel(ctx), s.logger)
	if err != nil {
		return err
	}
	fmt.Fprintln(s.stderr, "note: containers run without their memory and CPU limits in development")
	return os.Symlink(s.service.Socket, s.socket)
}

func (s *lazySandbox) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.service != nil {
		s.service.Close()
	}
}

// checkWorkerd says what to do if a function needs workerd, and the local nodes have started without it.
func (d *session) checkWorkerd(m *perigee.Manifest) error {
	node := d.cluster.Members()[0]
	if !m.RunsOnV8() || node.View().Observed.Nodes[node.ID()].Containers.Workerd != "" {
		return nil
	}

	if runtime.GOOS == "windows" {
		return fmt.Errorf(`%s runs on V8, which needs Linux or macOS: run Perigee in WSL, try the function in WebAssembly without runtime = "v8" in perigee.toml, `+
			"or deploy a preview to your cluster", m.Name)
	}
	if _, err := workerd.FindForDevelopment(); err != nil {
		return fmt.Errorf("%s runs on V8, but %w; then start `perigee dev` again", m.Name, err)
	}
	return errors.New("workerd was installed after the start: start `perigee dev` again")
}
