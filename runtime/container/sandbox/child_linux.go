package sandbox

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

const selfPath = "/proc/self/exe"

// The child is the current program under these names.
const (
	unmappedName = "perigee-sandbox-unmapped"
	serverName   = "perigee-sandbox"
)

// The child inherits these descriptors.
const (
	listenerFD = 3 + iota
	lockFD
)

// serverConfig is the configuration that the child reads from its standard input.
type serverConfig struct {
	Dir       string
	Temporary bool
	Runtime   ociRuntime
	Init      string // the path of the containers' process 1
	Cgroup    string // the directory of the delegated control group; empty in development
	IDs       idMapping
}

func (c serverConfig) info() Info {
	return Info{Runtime: c.Runtime.name(), Limits: c.Cgroup != "", Users: c.IDs.hasUsers()}
}

// init takes over the child process, so that any program that imports this package can start a service. It also occupies
// the main thread, which therefore never enters the namespaces of an instance.
func init() {
	if os.Getpid() != 1 || len(os.Args) != 1 {
		return
	}
	var err error
	switch os.Args[0] {
	case unmappedName:
		err = execWhenMapped()
	case serverName:
		err = runServer()
	default:
		return
	}
	if err != nil {
		fmt.Print(err)
		os.Exit(1)
	}
	syscall.Exit(0) // os.Exit would wait for the race detector
}

// execWhenMapped waits until the parent has mapped the IDs. Only a program that starts afterwards has capabilities in the
// user namespace.
func execWhenMapped() error {
	if _, err := os.Stdin.Read(make([]byte, 1)); err != nil {
		return err
	}
	return syscall.Exec(selfPath, []string{serverName}, os.Environ())
}

// runServer serves until standard input ends. When this process exits, the kernel kills all containers.
func runServer() error {
	var config serverConfig
	if err := json.NewDecoder(os.Stdin).Decode(&config); err != nil {
		return err
	}
	_ = os.WriteFile("/proc/self/comm", []byte(serverName), 0) // top would show "exe"
	unix.CloseOnExec(lockFD)
	unix.Umask(0o022)
	inherited := os.NewFile(listenerFD, "listener")
	listener, err := net.FileListener(inherited)
	if err != nil {
		return err
	}
	inherited.Close()
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("mount /proc in a user namespace: %w: %s", err, namespaceRemedy())
	}
	s, err := newServer(config)
	if err != nil {
		return err
	}
	if err := replaceDescriptor(unix.Stdout, unix.Stderr); err != nil { // tells the parent that the server is ready
		return err
	}
	go s.reaper.run()
	go s.layers.collectPeriodically()
	go s.disk.run(config.Dir)
	go s.accept(listener.(*net.UnixListener))
	_, _ = io.Copy(io.Discard, os.Stdin) // an error also means that the parent is gone
	s.reaper.killAll()
	if config.Temporary {
		return os.RemoveAll(config.Dir) // the parent cannot delete files of subordinate IDs
	}
	reportProblem(os.RemoveAll(s.layers.path("scratch")))
	return nil
}

// replaceDescriptor makes fd refer to the same file as another descriptor.
func replaceDescriptor(fd, with int) error { return unix.Dup3(with, fd, unix.O_CLOEXEC) }

// reportProblem passes an error that no client receives to the parent's log.
func reportProblem(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}
