package sandbox

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

// container is the server's side of an instance. Its methods run on one thread, which has the instance's network
// namespace and a private mount namespace. The kernel frees the mounts when the thread ends.
type container struct {
	server *server
	spec   Spec
	id     string
	cgroup *cgroup       // cgroup is nil in development
	group  *sharedCgroup // group is the parent of cgroup, or nil

	createdAt time.Time
	ownInit   bool // the image's program is process 1
	layer     writableLayer
	unguard   func() // unguard is nil unless the disk guard watches the layer

	stdio    []*os.File    // the program's ends of its pipes, until it starts
	status   *os.File      // the pipe that receives the Exit
	process  *child        // the container ends with this process; nil before the start
	reported chan struct{} // reported is closed once the exit of process has been sent

	mu        sync.Mutex // mu guards the fields below
	lastUsage Usage
	evicted   string
}

// create prepares the container, and returns the client's ends of its pipes.
func (c *container) create(group groupLimit) (pipes []int, err error) {
	if err := checkSpec(c.spec); err != nil {
		return nil, err
	}
	c.id, c.createdAt = strings.ToLower(rand.Text()[:12]), time.Now()
	if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWNET); err != nil {
		return nil, fmt.Errorf("create namespaces: %w: check the sysctls user.max_net_namespaces and user.max_mnt_namespaces", err)
	}
	if err := configureNetwork(); err != nil {
		return nil, err
	}
	hostname := "function-" + c.id // job queues tell their workers apart by host name and process ID
	if err := c.mountBundle(hostname); err != nil {
		return nil, err
	}
	c.ownInit = bringsInit(c.spec.Args)
	if !c.ownInit {
		c.spec.Args = append([]string{initPath, "--"}, c.spec.Args...)
	}
	if err := c.server.writeOCIConfig(hostname, c.spec); err != nil {
		return nil, err
	}
	if c.server.cgroups != nil {
		if err := c.createCgroup(group); err != nil {
			return nil, fmt.Errorf("set the container's limits: %w", err)
		}
	}
	return c.openPipes()
}

func (c *container) createCgroup(group groupLimit) (err error) {
	name := "perigee-" + c.id // runc would try to manage a group that is named like the container
	if group.Name != "" {
		if c.group, err = c.server.groups.join(c.server.cgroups, group, c.server.Runtime); err != nil {
			return err
		}
		if err := c.server.groups.setLimit(c.group, group.Memory); err != nil {
			return err
		}
		name = c.group.name + "/" + name
	}

	c.cgroup, err = newCgroup(c.server.cgroups, name, c.spec)
	if err == nil && c.group != nil {
		c.group.guard.add(c.cgroup)
	}
	return err
}

func checkSpec(spec Spec) error {
	switch {
	case len(spec.Args) == 0:
		return errors.New("the container has no command: set command under [container] in perigee.toml")
	case spec.Memory <= 0 || spec.CPU < 0 || spec.Processes < 0 || spec.Disk < 0:
		return errors.New("the container's limits must be positive")
	}
	for _, entry := range spec.Env {
		// The runtime's own error would quote the value, which may be a secret.
		if name, _, ok := strings.Cut(entry, "="); !ok || name == "" {
			return errors.New("an environment variable does not have the form NAME=value")
		} else if strings.Contains(entry, "\x00") || !utf8.ValidString(entry) {
			return fmt.Errorf("the environment variable %.80q is not text: encode it, for example with Base64", name)
		}
	}
	return nil
}

func (c *container) openPipes() (remote []int, err error) {
	for _, name := range []string{"stdin", "stdout", "stderr", "status"} {
		var ends [2]int
		if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
			return remote, err
		}
		if name == "stdin" {
			ends[0], ends[1] = ends[1], ends[0]
		}
		remote = append(remote, ends[0])
		local := os.NewFile(uintptr(ends[1]), name)
		if name == "status" {
			c.status = local
			break
		}
		c.stdio = append(c.stdio, local)
		if err := local.Chmod(0o666); err != nil { // servers such as nginx open /dev/stdout as any user
			return remote, err
		}
	}
	return remote, nil
}

func (c *container) handle(req request) (resp response, err error) {
	switch req.Op {
	case opSockets:
		resp.fds, err = openSockets(req.Kind, req.Count)
	case opStart:
		err = c.start()
	case opSignal:
		err = c.signal(req.Signal)
	case opUsage:
		resp.Usage = c.usage()
		if c.group != nil {
			reportProblem(c.server.groups.setLimit(c.group, req.Group.Memory))
		}
	default:
		err = unknownOperation(req.Op)
	}
	return resp, err
}

func (c *container) start() (err error) {
	if c.stdio == nil {
		return errors.New("the container has already been started")
	}
	defer c.closeStdio()
	c.process, err = c.server.Runtime.run(c.server.reaper, c.id, c.stdio, c.cgroup)
	if err != nil {
		if c.cgroup != nil && c.cgroup.ranOutOfMemory() {
			return errors.New("the container ran out of memory before its program started: raise limits.memory in perigee.toml")
		}
		return err
	}
	c.server.started.Store(c.id, c)
	if c.layer.diskDir != "" {
		c.unguard = c.server.disk.add(&guardedLayer{limit: c.spec.Disk, measure: c.diskUsage, kill: c.evict})
	}
	c.reported = make(chan struct{})
	go func() {
		defer close(c.reported)
		<-c.process.done
		c.reportExit(c.process.code)
	}()
	if c.cgroup == nil {
		return nil
	}
	// The CPU limit begins only now, so that a small one does not slow the runtime.
	if err := errors.Join(c.cgroup.checkMember(c.process.pid), c.cgroup.limitCPU(c.spec.CPU)); err != nil {
		c.server.reaper.signal(c.process, unix.SIGKILL)
		return fmt.Errorf("set the container's limits: %w", err)
	}
	return nil
}

func (c *container) signal(signal syscall.Signal) error {
	if c.process == nil {
		return errors.New("the container has not been started")
	}
	c.usage() // without a cgroup, the CPU time of killed processes is lost
	if !c.ownInit && signal != unix.SIGKILL && !c.server.Runtime.hasOwnKernel() {
		if family := c.process.family(); len(family) > 1 {
			for _, p := range family[1].recipients(signal) { // the program is the first child of process 1
				_ = unix.Kill(int(p), signal) // it may have ended
			}
			return nil
		}
	}
	if signal == unix.SIGKILL && c.group != nil {
		c.group.guard.remove(c.cgroup) // no other member should die for memory that is about to be freed
		reportProblem(c.cgroup.write("cgroup.kill", 1))
	}
	return c.server.Runtime.signal(c.server.reaper, c.id, c.process, signal)
}

// evict kills the container because of its files. Any thread may call it after the start.
func (c *container) evict(reason string) {
	c.mu.Lock()
	c.evicted = reason
	c.mu.Unlock()
	c.server.reaper.signal(c.process, unix.SIGKILL)
}

// inspect answers a question about the container. Any thread may call it after the start.
func (c *container) inspect(req request) (resp response, err error) {
	switch req.Op {
	case opData:
		resp.Data, err = c.layer.findData(c.createdAt, req.Query)
	case opSize:
		resp.Size, err = c.diskUsage()
	case opPorts:
		if family := c.process.family(); len(family) > 0 {
			resp.Ports = family[0].listeningPorts()
		}
	case opPrograms:
		for _, p := range c.process.family() {
			resp.Programs = append(resp.Programs, p.program())
		}
	}
	return resp, err
}

// usage may be called from any thread.
func (c *container) usage() Usage {
	c.mu.Lock()
	defer c.mu.Unlock()
	var now Usage
	switch {
	case c.cgroup != nil:
		now = c.cgroup.usage()
	case c.process != nil:
		now = c.process.usage()
	}
	c.lastUsage = Usage{CPU: max(now.CPU, c.lastUsage.CPU), Memory: now.Memory}
	return c.lastUsage
}

func (c *container) reportExit(code int) {
	exit := Exit{Code: code, Usage: c.usage(), OOM: c.cgroup != nil && c.cgroup.ranOutOfMemory()}
	exit.GroupOOM = exit.OOM && c.group != nil && !c.cgroup.reachedOwnLimit()
	c.mu.Lock()
	exit.Evicted = c.evicted
	c.mu.Unlock()
	_ = json.NewEncoder(c.status).Encode(exit) // the node may be gone
	c.status.Close()
}

func (c *container) destroy() {
	c.closeStdio()
	switch {
	case c.process != nil:
		reportProblem(c.signal(unix.SIGKILL))
		<-c.reported
	case c.status != nil:
		c.reportExit(killedExitCode)
	}
	if c.group != nil {
		c.group.guard.remove(c.cgroup)
	}
	if c.cgroup != nil {
		reportProblem(c.cgroup.remove())
	}
	if c.group != nil {
		reportProblem(c.server.groups.leave(c.group))
	}
	c.server.started.Delete(c.id)
	c.layer.erase()
	if c.unguard != nil {
		c.unguard()
	}
}

func (c *container) closeStdio() {
	for _, f := range c.stdio {
		f.Close()
	}
	c.stdio = nil
}
