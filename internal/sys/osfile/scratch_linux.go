package osfile

import "golang.org/x/sys/unix"

// preferDisk returns usual, unless it is in memory and other is writable.
func preferDisk(usual, other string) string {
	var stat unix.Statfs_t
	inMemory := unix.Statfs(usual, &stat) == nil && stat.Type == unix.TMPFS_MAGIC
	if inMemory && unix.Access(other, unix.W_OK) == nil {
		return other
	}
	return usual
}
