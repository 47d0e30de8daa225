package node

import (
	"errors"
	"os"
	"slices"
	"strings"
)

// errContainer is returned for an in-place upgrade of a container's main process.
var errContainer = errors.New("cannot upgrade in place, because the container stops when this process exits: restart " +
	"the container with the new image or settings; the other nodes keep serving")

// containerInits lists the container init programs that exit when their child exits.
var containerInits = []string{"tini", "docker-init", "dumb-init", "catatonit"}

// isContainerMain reports whether the container stops when the given process exits. first is the name of PID 1.
func isContainerMain(pid, parent int, first string) bool {
	return pid == 1 || parent == 1 && slices.Contains(containerInits, first)
}

// initProcessName returns the name of PID 1, or "" if it is unknown.
func initProcessName() string {
	b, _ := os.ReadFile("/proc/1/comm")
	return strings.TrimSpace(string(b))
}
