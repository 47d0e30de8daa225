package process

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"strconv"
	"syscall"

	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// box is a sandbox.Instance or a child.
type box interface {
	Start(context.Context) error
	Signal(syscall.Signal) error
	Done() <-chan struct{}
	Exit() sandbox.Exit
	Close()

	Dial(ctx context.Context, port int) (net.Conn, error)
	Listen(port int) (net.Listener, error)

	Usage() (sandbox.Usage, error)
	Data(context.Context, sandbox.DataQuery) (sandbox.Data, error)
	FileBytes(context.Context) (int64, error)
	Programs(context.Context) ([]string, error)
	Ports(context.Context) ([]int, error)
	DiskFallback() string
}

// child is a process without a sandbox or limits, for development. Its ports are Unix sockets in its private directory.
type child struct {
	cmd  *exec.Cmd
	done chan struct{}
}

// newChild uses only the arguments, the variables and the streams of spec.
func newChild(files fs.FS, spec sandbox.Spec) (box, error) {
	dir, err := os.MkdirTemp("", "perigee-v8-")
	if err != nil {
		return nil, err
	}
	if err := os.CopyFS(dir, files); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}

	cmd := exec.Command(spec.Args[0], spec.Args[1:]...)
	cmd.Dir, cmd.SysProcAttr = dir, childAttributes()
	cmd.Env = append([]string{"TZ=UTC"}, spec.Env...) // as in a sandbox
	if roots := os.Getenv("SSL_CERT_FILE"); roots != "" {
		cmd.Env = append(cmd.Env, "SSL_CERT_FILE="+roots)
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = spec.Stdin, spec.Stdout, spec.Stderr
	return &child{cmd: cmd, done: make(chan struct{})}, nil
}

func (c *child) Start(context.Context) error {
	events, err := os.Create(c.eventFile())
	if err != nil {
		return err
	}
	defer events.Close()
	c.cmd.ExtraFiles = []*os.File{events}

	started := make(chan error)
	go func() {
		defer close(c.done)

		// Linux kills the child when the thread that has started it ends.
		goruntime.LockOSThread()
		defer goruntime.UnlockOSThread()

		started <- c.cmd.Start()
		_ = c.cmd.Wait() // Exit has the result
	}()
	return <-started
}

func (c *child) Signal(s syscall.Signal) error { return c.cmd.Process.Signal(s) }

func (c *child) Done() <-chan struct{} { return c.done }

func (c *child) Exit() sandbox.Exit {
	<-c.done
	return sandbox.Exit{Code: c.cmd.ProcessState.ExitCode()}
}

func (c *child) Close() {
	if c.cmd.Process != nil {
		_ = c.cmd.Process.Kill() // it may have exited
		<-c.done
	}
	os.RemoveAll(c.cmd.Dir)
}

func (c *child) Dial(_ context.Context, port int) (net.Conn, error) {
	return osnet.DialUnix(c.socket(port))
}

func (c *child) Listen(port int) (net.Listener, error) { return osnet.ListenUnix(c.socket(port)) }

func (c *child) socket(port int) string { return filepath.Join(c.cmd.Dir, strconv.Itoa(port)) }

// eventFile receives what the process writes to its file descriptor 3.
func (c *child) eventFile() string { return filepath.Join(c.cmd.Dir, "events") }

// Only the sandbox service can answer the remaining questions.

func (*child) Data(context.Context, sandbox.DataQuery) (sandbox.Data, error) {
	return sandbox.Data{}, errors.ErrUnsupported
}

func (*child) Usage() (sandbox.Usage, error)              { return sandbox.Usage{}, errors.ErrUnsupported }
func (*child) FileBytes(context.Context) (int64, error)   { return 0, errors.ErrUnsupported }
func (*child) Programs(context.Context) ([]string, error) { return nil, errors.ErrUnsupported }
func (*child) Ports(context.Context) ([]int, error)       { return nil, errors.ErrUnsupported }
func (*child) DiskFallback() string                       { return "" }
