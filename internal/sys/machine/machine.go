// Package machine reports the memory and file descriptors that the process may use. On Linux, it respects the limits of
// control groups (versions 1 and 2), which containers and systemd's MemoryMax set.
package machine

import "os"

// Memory returns the machine's memory in bytes, or the limit of the process's cgroup if that is lower. It is 0 if unknown.
func Memory() int64 {
	total := physicalMemory()
	for _, g := range limitedGroups(os.DirFS("/")) {
		total = min(total, g.limit)
	}
	return total
}

// Unused returns how many more bytes the process and its children can use before they reach a cgroup's limit. Cached files
// count as unused. limited is false if no cgroup has a limit.
func Unused() (bytes int64, limited bool) {
	for _, g := range limitedGroups(os.DirFS("/")) {
		if left := max(0, g.limit-g.used); !limited || left < bytes {
			bytes, limited = left, true
		}
	}
	return bytes, limited
}
