package node

import (
	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee"
)

// machineMemory returns the machine's total memory, or 0 if it is unknown.
func machineMemory() perigee.Bytes {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return 0
	}
	return perigee.Bytes(uint64(info.Totalram) * uint64(info.Unit))
}
