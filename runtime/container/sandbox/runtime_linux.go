package sandbox

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// ociRuntime is the path of an installed OCI runtime.
type ociRuntime string

// runtimeFlags makes each supported runtime use the cgroup and network namespace in which it is started.
var runtimeFlags = map[string][]string{
	"runc":  {"--rootless=true"},
	"crun":  {"--cgroup-manager=disabled"},
	"runsc": {"--ignore-cgroups", "--network=host", "--overlay2=none"},
}

const (
	runtimeLog = bundleDir + "/log"
	pidFile    = bundleDir + "/pid"
)

func findRuntime(name string) (ociRuntime, error) {
	if runtimeFlags[filepath.Base(name)] == nil {
		return "", fmt.Errorf("unknown runtime %q: use runc, crun or runsc (gVisor)", name)
	}
	path, err := findProgram(name)
	if err != nil {
		return "", fmt.Errorf("%s is not installed: run `apt install %s`, or your system's equivalent", name, filepath.Base(name))
	}
	return ociRuntime(path), nil
}

func (r ociRuntime) name() string { return filepath.Base(string(r)) }

// hasOwnKernel reports whether the runtime is gVisor, whose processes the host cannot see or signal.
func (r ociRuntime) hasOwnKernel() bool { return r.name() == "runsc" }

func (r ociRuntime) command(args ...string) []string {
	common := []string{string(r), "--root", bundleDir + "/state", "--log", runtimeLog, "--log-format", "json"}
	return slices.Concat(common, runtimeFlags[r.name()], args)
}

// run starts the bundle of the calling thread. It returns the process whose exit status is the container's.
func (r ociRuntime) run(children *reaper, id string, stdio []*os.File, group *cgroup) (*child, error) {
	if r.hasOwnKernel() {
		return children.spawn(r.command("run", id), stdio, group)
	}
	began := time.Now()
	// A session keyring for each container would exhaust the user's quota of 200 keys. Seccomp denies access to keys.
	if err := r.call(children, stdio, group, "run", "--detach", "--no-new-keyring", "--pid-file", pidFile, id); err != nil {
		return nil, err
	}
	text, err := os.ReadFile(pidFile)
	if err != nil {
		return nil, err
	}
	pid, err := strconv.Atoi(string(bytes.TrimSpace(text)))
	if err != nil || pid <= 1 {
		return nil, fmt.Errorf("%s reported the invalid process ID %q", r.name(), text)
	}
	return children.adopt(pid, began), nil
}

func (r ociRuntime) signal(children *reaper, id string, process *child, signal syscall.Signal) error {
	if !r.hasOwnKernel() || signal == syscall.SIGKILL {
		children.signal(process, signal)
		return nil
	}
	select {
	case <-process.done:
		return nil
	default:
		return r.call(children, nil, nil, "kill", id, strconv.Itoa(int(signal)))
	}
}

// call runs a command of the runtime to its end.
func (r ociRuntime) call(children *reaper, stdio []*os.File, group *cgroup, args ...string) error {
	process, err := children.spawn(r.command(args...), stdio, group)
	if err != nil {
		return err
	}
	select {
	case <-process.done:
	case <-time.After(startTimeout):
		children.signal(process, syscall.SIGKILL)
		return fmt.Errorf("%s %s did not finish within %s", r.name(), args[0], startTimeout)
	}
	if process.code == 0 {
		return nil
	}
	last := struct{ Msg string }{Exit{Code: process.code}.String()}
	log, _ := os.ReadFile(runtimeLog)
	for line := range bytes.Lines(log) {
		_ = json.Unmarshal(line, &last) // the exit status remains if no line is valid
	}
	return fmt.Errorf("%s: %.1000s", r.name(), last.Msg)
}
