package sandbox

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// reaper collects the exit status of all children. As process 1, the server inherits each container from its runtime, so
// no monitor process stays behind. The server must not use os/exec, whose Wait would compete with the reaper.
type reaper struct {
	mu      sync.Mutex // mu is held while reaping, so the ID of a running child cannot be reused
	running map[int]*child
	orphans map[int]*child // these children have exited recently, and may still be adopted
}

type child struct {
	pid  int
	done chan struct{} // the fields below are set before done is closed

	code     int
	cpu      time.Duration
	exitedAt time.Time
}

func newReaper() *reaper { return &reaper{running: map[int]*child{}, orphans: map[int]*child{}} }

func (r *reaper) run() {
	exited := make(chan os.Signal, 1)
	signal.Notify(exited, unix.SIGCHLD)
	for {
		r.reap()
		<-exited
	}
}

func (r *reaper) reap() {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.orphans, func(_ int, c *child) bool { return time.Since(c.exitedAt) > 2*startTimeout })
	for {
		var status unix.WaitStatus
		var used unix.Rusage
		pid, err := unix.Wait4(-1, &status, unix.WNOHANG, &used)
		if err != nil || pid == 0 {
			return
		}
		c := r.running[pid]
		if c == nil {
			c = &child{pid: pid, done: make(chan struct{})}
			r.orphans[pid] = c
		}
		delete(r.running, pid)
		c.code, c.cpu, c.exitedAt = status.ExitStatus(), time.Duration(used.Utime.Nano()+used.Stime.Nano()), time.Now()
		if status.Signaled() {
			c.code = signalExitBase + int(status.Signal())
		}
		close(c.done)
	}
}

// spawn starts a program in the calling thread's namespaces, and in group unless that is nil.
func (r *reaper) spawn(args []string, stdio []*os.File, group *cgroup) (*child, error) {
	attr := &syscall.ProcAttr{Dir: bundleDir, Env: os.Environ(), Sys: new(syscall.SysProcAttr)}
	for _, f := range stdio {
		attr.Files = append(attr.Files, f.Fd())
	}
	if group != nil {
		attr.Sys.UseCgroupFD, attr.Sys.CgroupFD = true, int(group.dir.Fd())
	}
	began := time.Now()
	pid, err := syscall.ForkExec(args[0], args, attr)
	if err != nil {
		return nil, fmt.Errorf("run %s: %w", args[0], err)
	}
	return r.adopt(pid, began), nil
}

// adopt returns the child with an ID that was started after the given time. It may have exited already.
func (r *reaper) adopt(pid int, after time.Time) *child {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.orphans[pid]; c != nil && !c.exitedAt.Before(after) {
		return c
	}
	r.running[pid] = &child{pid: pid, done: make(chan struct{})}
	return r.running[pid]
}

func (r *reaper) signal(c *child, signal syscall.Signal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running[c.pid] == c {
		reportProblem(unix.Kill(c.pid, signal))
	}
}

// killAll kills the children before the server exits. It keeps the lock, so clients learn that the service was lost.
func (r *reaper) killAll() {
	r.mu.Lock()
	for pid := range r.running {
		reportProblem(unix.Kill(pid, unix.SIGKILL))
	}
	for pid := range r.running { // they must not write while their files are erased
		_, _ = unix.Wait4(pid, nil, 0, nil)
	}
}

// usage measures a child and its descendants without a cgroup.
func (c *child) usage() Usage {
	select {
	case <-c.done:
		return Usage{CPU: c.cpu}
	default:
	}
	var total Usage
	for _, p := range c.family() {
		addProcessUsage(&total, p.path(""))
	}
	return total
}

// addProcessUsage adds the usage of the process with a directory in /proc. A process that has ended adds nothing.
func addProcessUsage(total *Usage, dir string) {
	const tick = 10 * time.Millisecond
	stat, _ := os.ReadFile(dir + "/stat")
	if fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(fields) >= 15 {
		for _, field := range fields[11:15] { // utime, stime, cutime and cstime
			ticks, _ := strconv.ParseInt(string(field), 10, 64)
			total.CPU += time.Duration(ticks) * tick
		}
	}
	status, _ := os.ReadFile(dir + "/status")
	total.Memory += (counter(status, "RssAnon:") + counter(status, "RssShmem:")) << 10
}
