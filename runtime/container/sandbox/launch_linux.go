package sandbox

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// launch checks the machine, and starts the server as a child process in new namespaces.
func launch(c Config) (*Service, error) {
	config, ids, err := inspectMachine(c)
	if err != nil {
		return nil, err
	}
	dir, err := lockDir(c.Dir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	listener, err := listenUnix(c.Socket)
	if err != nil {
		return nil, err
	}
	defer listener.Close()

	cmd := &exec.Cmd{
		Path:       selfPath,
		Args:       []string{unmappedName},
		Env:        []string{"PATH=" + defaultPath},
		ExtraFiles: []*os.File{listener, dir}, // the child inherits the lock
		SysProcAttr: &syscall.SysProcAttr{
			Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWNET,
			Setsid:     true, // Ctrl-C must not kill containers before their node has stopped them
		},
	}
	stdin, stdinErr := cmd.StdinPipe()
	stdout, stdoutErr := cmd.StdoutPipe()
	stderr, stderrErr := cmd.StderrPipe()
	if err := cmp.Or(stdinErr, stdoutErr, stderrErr); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("%w: create a user namespace: %v: %s", ErrUnsupported, err, namespaceRemedy())
	}
	s := &Service{Socket: c.Socket, Info: config.info(), pid: cmd.Process.Pid, lifeline: stdin, done: make(chan struct{})}
	err = ids.apply(s.pid)
	if err == nil {
		err = configureChild(config, stdin, stdout)
	}
	go s.supervise(c, cmd, stderr)
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("%w: %v", ErrUnsupported, err)
	}
	return s, nil
}

// configureChild releases the child and waits until it closes its output, on which it reports a failure.
func configureChild(config serverConfig, stdin io.Writer, stdout io.Reader) error {
	text, err := json.Marshal(config)
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintf(stdin, "\n%s", text); err != nil {
		return err
	}
	failure, err := io.ReadAll(stdout)
	if len(failure) > 0 {
		return errors.New(string(failure))
	}
	return err
}

func (s *Service) supervise(c Config, cmd *exec.Cmd, stderr io.Reader) {
	defer close(s.done)
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		c.Logger.Warn("sandbox service reported a problem", "error", lines.Text())
	}
	if err := cmd.Wait(); err != nil {
		s.err = fmt.Errorf("the sandbox service failed: %w", err)
	}
	if c.temporary {
		os.RemoveAll(c.Dir) // in case the child was killed
	}
}

func lockDir(path string) (*os.File, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if err := osfile.TryLock(dir); err != nil {
		dir.Close()
		return nil, fmt.Errorf("another sandbox service uses the directory %s: %w", path, err)
	}
	return dir, nil
}

// listenUnix listens at path, and replaces the socket of a service that has stopped.
func listenUnix(path string) (*os.File, error) {
	if conn, err := osnet.DialUnix(path); err == nil {
		conn.Close()
		return nil, fmt.Errorf("another service listens at %s", path)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
		os.Remove(path)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return nil, err
	}
	l, err := osnet.ListenUnix(path)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	if err := os.Chmod(path, 0o660); err != nil {
		return nil, err
	}
	return l.(*net.UnixListener).File()
}
