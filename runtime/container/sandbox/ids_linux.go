package sandbox

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	osuser "os/user"
	"strconv"
	"strings"

	"github.com/moby/sys/user"
)

const (
	containerIDs = 65536 // the number of users and groups in a container
	nobodyID     = 65534

	// rootSubordinateID begins the range of a development service that runs as root. It is above the ranges that useradd
	// and systemd assign.
	rootSubordinateID = 0x7000_0000
)

// idMapping has the first subordinate IDs of the service's user, or zeros if there are none.
//
// In the server's user namespace, ID 0 is the service's user, and the subordinate IDs follow from 1. Each container has
// a nested namespace with only the subordinate IDs, so its root is not the service's user. Without subordinate IDs, both
// namespaces have only ID 0.
type idMapping struct{ UID, GID int64 }

func (m idMapping) hasUsers() bool { return m != idMapping{} }

// containerRange returns the IDs of a container, as the server sees them.
func (m idMapping) containerRange() (first, count int) {
	if m.hasUsers() {
		return 1, containerIDs
	}
	return 0, 1
}

func findSubordinateIDs() (idMapping, error) {
	if os.Getuid() == 0 {
		own, err := user.CurrentProcessUIDMap()
		if err != nil || len(own) != 1 || own[0].Count < rootSubordinateID+containerIDs {
			return idMapping{}, errors.New("the service runs inside another user namespace")
		}
		return idMapping{rootSubordinateID, rootSubordinateID}, nil
	}
	if _, err := findProgram("newuidmap"); err != nil {
		return idMapping{}, errors.New("newuidmap is not installed: run `apt install uidmap`, or your system's equivalent")
	}
	current, err := osuser.Current()
	if err != nil {
		return idMapping{}, err
	}
	uid, uidErr := firstSubordinateID("/etc/subuid", current)
	gid, gidErr := firstSubordinateID("/etc/subgid", current)
	if err := cmp.Or(uidErr, gidErr); err != nil {
		return idMapping{}, err
	}
	return idMapping{uid, gid}, nil
}

func firstSubordinateID(file string, u *osuser.User) (int64, error) {
	ranges, _ := user.ParseSubIDFileFilter(file, func(r user.SubID) bool { // a missing file has no ranges
		return (r.Name == u.Username || r.Name == u.Uid) && r.Count >= containerIDs
	})
	if len(ranges) == 0 {
		return 0, fmt.Errorf("%s has no range of %d IDs for %s: add one with usermod's --add-subuids and --add-subgids", file, containerIDs, u.Username)
	}
	return ranges[0].SubID, nil
}

// apply maps the IDs into the new user namespace of a process.
func (m idMapping) apply(pid int) error {
	if !m.hasUsers() {
		// The kernel requires this before an unprivileged process maps a group.
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/setgroups", pid), []byte("deny"), 0); err != nil {
			return fmt.Errorf("%w: %s", err, namespaceRemedy())
		}
	}
	return cmp.Or(m.writeMap(pid, "uid", os.Getuid(), m.UID), m.writeMap(pid, "gid", os.Getgid(), m.GID))
}

func (m idMapping) writeMap(pid int, kind string, own int, subordinate int64) error {
	lines := fmt.Sprintf("0 %d 1\n", own)
	if m.hasUsers() {
		lines += fmt.Sprintf("1 %d %d\n", subordinate, containerIDs)
	}
	if !m.hasUsers() || os.Getuid() == 0 {
		return os.WriteFile(fmt.Sprintf("/proc/%d/%s_map", pid, kind), []byte(lines), 0)
	}
	program, err := findProgram("new" + kind + "map")
	if err != nil {
		return err
	}
	output, err := exec.Command(program, append([]string{strconv.Itoa(pid)}, strings.Fields(lines)...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("map subordinate IDs: %s (%w): it is a setuid program, so use the CapabilityBoundingSet of perigee-sandbox.service, without NoNewPrivileges", bytes.TrimSpace(output), err)
	}
	return nil
}
