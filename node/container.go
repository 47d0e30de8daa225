package node

import (
	"errors"
	"os"
	"slices"
	"strings"
)

// errContainer is why nobody can take over from this process.
var errContainer = errors.New("cannot upgrade in place, because the container stops when this process exits: restart " +
	"the container with the new image or settings; the other nodes keep serving")

// smallInits are programs that run as the first process of a container and end with the one that they started.
var smallInits = []string{"tini", "docker-init", "dumb-init", "catatonit"}

// endsContainer reports whether the end of a process, which has a number and a parent, is that of its container. first
// is the name of the container's first process.
func endsContainer(pid, parent int, first string) bool {
	return pid == 1 || parent == 1 && slices.Contains(smallInits, first)
}

// firstProcess returns the name of the process with the number 1; "" where it can't be told.
func firstProcess() string {
	b, _ := os.ReadFile("/proc/1/comm")
	return strings.TrimSpace(string(b))
}
