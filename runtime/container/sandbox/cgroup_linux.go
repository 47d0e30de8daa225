package sandbox

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	cgroupMount      = "/sys/fs/cgroup"
	controllers      = "+memory +cpu +pids"
	defaultProcesses = 1024
)

// claimCgroup enables the controllers below the current process's control group, and returns its directory. A group with
// controllers for its children cannot have processes itself, so the process moves into a child.
func claimCgroup() (string, error) {
	var mount unix.Statfs_t
	if err := unix.Statfs(cgroupMount, &mount); err != nil || mount.Type != unix.CGROUP2_SUPER_MAGIC {
		return "", errors.New("limits need cgroup v2: boot with systemd.unified_cgroup_hierarchy=1, or pass --development to run without limits")
	}
	own, err := cgroupOf(os.Getpid())
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cgroupMount, own)
	if err := enableControllers(dir); err != nil {
		return "", fmt.Errorf("limits cannot be enforced: %w: use the unit perigee-sandbox.service, which sets Delegate=, or pass --development to run without limits", err)
	}
	return dir, nil
}

func enableControllers(dir string) error {
	available, err := os.ReadFile(dir + "/cgroup.controllers")
	if err != nil {
		return err
	}
	for _, name := range []string{"memory", "cpu", "pids"} {
		if !slices.Contains(strings.Fields(string(available)), name) {
			return fmt.Errorf("%s lacks the %s controller", dir, name)
		}
	}
	if _, err := os.Stat(dir + "/cgroup.kill"); err != nil {
		return fmt.Errorf("the service needs Linux 5.14 or later and its own control group: %w", err)
	}
	if err := os.MkdirAll(dir+"/service", 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(dir+"/service/cgroup.procs", []byte("0"), 0); err != nil {
		return err
	}
	return os.WriteFile(dir+"/cgroup.subtree_control", []byte(controllers), 0)
}

func cgroupOf(pid int) (string, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	_, path, _ := strings.Cut(string(text), "0::")
	return strings.TrimSpace(path), err
}

// cgroup is the control group of one container.
type cgroup struct {
	parent *os.Root // parent stays writable after mountBundle
	name   string
	dir    *os.File

	killedByGuard atomic.Bool
}

func newCgroup(parent *os.Root, name string, spec Spec) (*cgroup, error) {
	if err := parent.Mkdir(name, 0o755); err != nil {
		return nil, err
	}
	dir, err := parent.Open(name)
	g := &cgroup{parent: parent, name: name, dir: dir}
	swapErr := g.write("memory.swap.max", 0)
	if errors.Is(swapErr, fs.ErrNotExist) { // the kernel has no swap
		swapErr = nil
	}
	err = cmp.Or(err, swapErr,
		g.write("memory.max", spec.Memory),
		g.write("memory.oom.group", 1),
		g.write("pids.max", cmp.Or(spec.Processes, defaultProcesses)))
	if err != nil {
		return nil, errors.Join(err, g.remove())
	}
	return g, nil
}

func (g *cgroup) limitCPU(cores float64) error {
	const period, minQuota = 100_000, 1000 // in microseconds
	if cores == 0 {
		return nil
	}
	return g.write("cpu.max", fmt.Sprint(max(int64(cores*period), minQuota), period))
}

// checkMember returns an error if the runtime has moved a process out of the group, and so out of its limits.
func (g *cgroup) checkMember(pid int) error {
	if path, err := cgroupOf(pid); err == nil && !strings.HasSuffix(path, "/"+g.name) {
		return fmt.Errorf("the runtime moved the container to the control group %s", path)
	}
	return nil
}

func (g *cgroup) usage() Usage {
	memory := g.read("memory.stat")
	return Usage{
		CPU:    time.Duration(counter(g.read("cpu.stat"), "usage_usec")) * time.Microsecond,
		Memory: counter(memory, "anon") + counter(memory, "shmem"),
	}
}

// unreclaimableMemory includes the kernel's own data, unlike usage.
func (g *cgroup) unreclaimableMemory() (total int64) {
	stat := g.read("memory.stat")
	for _, name := range []string{"anon", "shmem", "kernel_stack", "pagetables", "percpu", "slab_unreclaimable", "sock"} {
		total += counter(stat, name)
	}
	return total
}

func (g *cgroup) ranOutOfMemory() bool {
	return g.killedByGuard.Load() || counter(g.read("memory.events"), "oom_kill") > 0
}

func (g *cgroup) reachedOwnLimit() bool { return counter(g.read("memory.events"), "oom") > 0 }

// remove kills the remaining processes and deletes the group.
func (g *cgroup) remove() error {
	g.dir.Close()
	killErr := g.write("cgroup.kill", 1)
	for delay := time.Millisecond; ; delay *= 2 {
		err := g.parent.Remove(g.name)
		if !errors.Is(err, unix.EBUSY) || delay > closeTimeout {
			return cmp.Or(killErr, err)
		}
		time.Sleep(delay)
	}
}

func (g *cgroup) write(file string, value any) error {
	f, err := g.parent.OpenFile(g.name+"/"+file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = fmt.Fprint(f, value)
	return err
}

func (g *cgroup) read(file string) []byte {
	text, err := g.parent.ReadFile(g.name + "/" + file)
	reportProblem(err)
	return text
}

// counter returns the number after a name at the start of a line, or 0.
func counter(text []byte, name string) int64 {
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) >= 2 && fields[0] == name {
			n, _ := strconv.ParseInt(fields[1], 10, 64)
			return n
		}
	}
	return 0
}
