package node

import (
	"errors"
	"os"
	"slices"
	"strings"
)

// errUpgradeInContainer is returned for an in-place upgrade of a container's main process.
var errUpgradeInContainer = errors.New("cannot upgrade in place, because the container stops when this process exits: restart " +
	"the container with the new image or settings; the other nodes keep serving")

// containerInitPrograms lists the container init programs that exit when their child exits.
var containerInitPrograms = []string{"tini", "docker-init", "dumb-init", "catatonit"}

// isContainerMainProcess reports whether the container stops when the given process exits. initName names PID 1.
func isContainerMainProcess(pid, parent int, initName string) bool {
	return pid == 1 || (parent == 1 && slices.Contains(containerInitPrograms, initName))
}

// initProcessName returns the name of PID 1, or "" if it is unknown.
func initProcessName() string {
	b, _ := os.ReadFile("/proc/1/comm")
	return strings.TrimSpace(string(b))
}
