package sandbox

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// process is the ID of a container's process in the server's namespace. Once it has ended, its methods return nothing.
type process int

func (p process) path(file string) string { return fmt.Sprintf("/proc/%d/%s", p, file) }

func (p process) read(file string) string {
	text, _ := os.ReadFile(p.path(file))
	return string(text)
}

// children returns the oldest child of each thread first.
func (p process) children() (children []process) {
	lists, _ := filepath.Glob(p.path("task/*/children"))
	for _, list := range lists {
		text, _ := os.ReadFile(list)
		for field := range strings.FieldsSeq(string(text)) {
			if pid, _ := strconv.Atoi(field); pid > 1 {
				children = append(children, process(pid))
			}
		}
	}
	return children
}

// family returns a running child and its descendants.
func (c *child) family() []process {
	select {
	case <-c.done:
		return nil
	default:
	}
	all := []process{process(c.pid)}
	for i := 0; i < len(all); i++ {
		all = append(all, all[i].children()...)
	}
	return all
}

// program returns the name of the executable, which for a script is its interpreter.
func (p process) program() string {
	first, _, _ := strings.Cut(p.read("cmdline"), "\x00")
	return fmt.Sprintf("%.64s", path.Base(first))
}

func (p process) catches(signal syscall.Signal) bool {
	_, rest, _ := strings.Cut(p.read("status"), "\nSigCgt:")
	var mask uint64
	_, _ = fmt.Sscanf(rest, "%x", &mask)
	return mask>>uint(signal-1)&1 == 1
}

var shells = []string{"sh", "ash", "bash", "dash", "ksh", "zsh"}

// recipients returns the processes that should get a signal for p. A shell without a trap would die and take the container
// with it, so the signal goes to the programs that it waits for. Signaling the whole group would also end the workers
// that their server wants to stop in order.
func (p process) recipients(signal syscall.Signal) (all []process) {
	// Shells always catch SIGINT, and do not pass it on.
	if slices.Contains(shells, p.program()) && (signal == syscall.SIGINT || !p.catches(signal)) {
		for _, child := range p.children() {
			all = append(all, child.recipients(signal)...)
		}
	}
	if all == nil {
		return []process{p}
	}
	return all
}

// listeningPorts returns the TCP ports that are open in the process's network namespace.
func (p process) listeningPorts() (ports []int) {
	const listening = "0A"
	for line := range strings.Lines(p.read("net/tcp") + p.read("net/tcp6")) {
		if fields := strings.Fields(line); len(fields) > 3 && fields[3] == listening {
			_, hex, _ := strings.Cut(fields[1], ":")
			port, _ := strconv.ParseUint(hex, 16, 16)
			ports = append(ports, int(port))
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

var initPrograms = []string{"init", "s6-svscan", "my_init", "runit", "runit-init", "tini", "tini-static", "dumb-init", "catatonit"}

// bringsInit reports whether the mounted image starts its own init, which must be process 1. An entry script may hand over
// to it, so it also counts as a later argument, and s6-overlay counts if it is installed.
func bringsInit(args []string) bool {
	words := strings.Fields(strings.Join(args, " "))
	if slices.Contains(initPrograms, path.Base(args[0])) || slices.Contains(words, "/init") || slices.Contains(words, "/sbin/init") {
		return true
	}
	script, _ := readImageFile("/init") // anything but a small file is not s6-overlay
	return strings.Contains(string(script), "s6-overlay")
}
