//go:build unix

package machine

import "syscall"

// OpenFiles returns how many files this process may open; 0 = not known. Go raises the soft limit to the hard
// one when a process starts.
func OpenFiles() uint64 {
	var l syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l) != nil {
		return 0
	}
	return uint64(l.Cur)
}
