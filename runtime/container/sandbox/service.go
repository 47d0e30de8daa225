package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
)

// ErrUnsupported reports that the machine lacks a requirement of the service. The wrapping error names the remedy.
var ErrUnsupported = errors.New("this machine cannot run containers")

// Config configures a service.
type Config struct {
	Socket  string // the path of the Unix socket, to which the service's user and group can connect
	Dir     string // the directory for unpacked layers and written files
	Runtime string // the name or path of runc, crun or runsc; default "runc"

	// Development turns off the limits on memory, CPU and processes, and allows the service to run as root.
	Development bool

	Logger *slog.Logger // default slog.Default()

	temporary bool // Dir is deleted when the service stops
}

// Service is a running service. It is a child process, which stops when the current process ends.
type Service struct {
	Socket string
	Info   Info

	pid      int
	lifeline io.Closer // the child's standard input; closing it stops the child
	done     chan struct{}
	err      error // err is set before done is closed
}

// Start starts a service and runs its self-test. The context covers only this call.
func Start(ctx context.Context, c Config) (*Service, error) {
	c.Runtime = cmp.Or(c.Runtime, "runc")
	c.Logger = cmp.Or(c.Logger, slog.Default())
	s, err := launch(c)
	if err != nil {
		return nil, err
	}
	client := NewClient(c.Socket, "self-test")
	if err := client.Check(ctx); err != nil {
		s.Close()
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("%w: %v", ErrUnsupported, err))
	}
	// Most images run in spite of these faults, so the service starts.
	if fallback, err := client.CheckFiles(ctx, true); err != nil {
		c.Logger.Warn("the self-test of written files failed", "error", err)
	} else if fallback != "" {
		c.Logger.Warn("containers keep their files in memory", "reason", fallback)
	}
	return s, nil
}

// StartDevelopment starts a private service without limits in a temporary directory, for `perigee dev` and tests.
func StartDevelopment(ctx context.Context, log *slog.Logger) (*Service, error) {
	dir, err := os.MkdirTemp("", "perigee-sandbox-")
	if err != nil {
		return nil, err
	}
	s, err := Start(ctx, Config{
		Socket:      filepath.Join(dir, "socket"),
		Dir:         dir,
		Development: true,
		Logger:      log,
		temporary:   true,
	})
	if err != nil {
		os.RemoveAll(dir)
	}
	return s, err
}

// PID returns the ID of the process from which all containers descend.
func (s *Service) PID() int { return s.pid }

// Done returns a channel that is closed once the service has stopped.
func (s *Service) Done() <-chan struct{} { return s.done }

// Close kills all instances and stops the service. It returns an error if the service had failed.
func (s *Service) Close() error {
	s.lifeline.Close()
	<-s.done
	return s.err
}
