package node

import (
	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee"
)

// machineMemory returns the machine's total memory, or 0 if it is unknown.
func machineMemory() perigee.Bytes {
	n, err := unix.SysctlUint64("hw.memsize")
	if err != nil {
		return 0
	}
	return perigee.Bytes(n)
}
