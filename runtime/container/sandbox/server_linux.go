package sandbox

import (
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// server answers the nodes' connections inside the service's namespaces.
type server struct {
	serverConfig
	layers  *layerStore
	reaper  *reaper
	cgroups *os.Root // cgroups is nil in development
	groups  sharedCgroups
	seccomp *specs.LinuxSeccomp
	disk    diskGuard
	started sync.Map // started maps an ID to its *container
}

func newServer(config serverConfig) (_ *server, err error) {
	s := &server{serverConfig: config, reaper: newReaper()}
	if s.layers, err = openLayerStore(config.Dir, config.IDs, !config.Temporary); err != nil {
		return nil, err
	}
	if s.seccomp, err = seccompProfile(); err != nil {
		return nil, err
	}
	if config.Cgroup != "" {
		s.cgroups, err = os.OpenRoot(config.Cgroup)
	}
	return s, err
}

func (s *server) accept(l *net.UnixListener) {
	for {
		conn, err := l.AcceptUnix()
		if err != nil {
			reportProblem(err)
			time.Sleep(time.Second) // descriptors or memory may become free
			continue
		}
		go s.serve(conn)
	}
}

func (s *server) serve(conn *net.UnixConn) {
	defer conn.Close()
	var req request
	if err := readMessage(conn, &req); err != nil {
		respond(conn, response{}, err)
		return
	}
	switch req.Op {
	case opInfo:
		respond(conn, response{Info: s.info()}, nil)
	case opRetain:
		respond(conn, response{}, s.layers.retain(req.Owner, req.Keep))
	case opData, opSize, opPrograms, opPorts:
		c, ok := s.started.Load(req.ID)
		if !ok {
			respond(conn, response{}, errors.New("the container is not running"))
			return
		}
		resp, err := c.(*container).inspect(req)
		respond(conn, resp, err)
	case opUnpack, opCreate:
		release, err := s.layers.acquire(req.Owner, req.Spec.Layers, func(l Layer) (*os.File, error) { return askForLayer(conn, l) })
		if err != nil || req.Op == opUnpack {
			release()
			respond(conn, response{}, err)
			return
		}
		defer release()
		for _, entry := range req.Env {
			req.Spec.Env = append(req.Spec.Env, string(entry))
		}
		onDisposableThread(func() { s.serveInstance(conn, req.Spec, req.Group) })
	default:
		respond(conn, response{}, unknownOperation(req.Op))
	}
}

func (s *server) serveInstance(conn *net.UnixConn, spec Spec, group groupLimit) {
	c := &container{server: s, spec: spec}
	defer c.destroy()
	pipes, err := c.create(group)
	respond(conn, response{ID: c.id, Fallback: c.layer.fallback, OwnAddress: true, fds: pipes}, err)
	if err != nil {
		return
	}
	for {
		var req request
		if err := readMessage(conn, &req); err != nil {
			return
		}
		resp, err := c.handle(req)
		respond(conn, resp, err)
	}
}

func unknownOperation(op string) error {
	return fmt.Errorf("the sandbox service does not support the operation %.40q: upgrade and restart it", op)
}

// respond sends a response or an error, and closes the response's descriptors.
func respond(conn *net.UnixConn, resp response, err error) {
	defer closeDescriptors(resp.fds)
	if err != nil {
		resp = response{Error: err.Error()}
	}
	if err := writeMessage(conn, resp, resp.fds...); err != nil {
		conn.Close()
	}
}

// askForLayer returns a pipe into which the client writes a layer.
func askForLayer(conn *net.UnixConn, l Layer) (*os.File, error) {
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
		return nil, err
	}
	respond(conn, response{Missing: l.Digest, fds: ends[1:]}, nil)
	return pipeFile(ends[0]), nil
}

// onDisposableThread calls f on a thread that ends afterwards, so f may change the thread's namespaces or root directory.
// Goroutines that f starts are not affected.
func onDisposableThread(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		f()
	}()
	<-done
}
