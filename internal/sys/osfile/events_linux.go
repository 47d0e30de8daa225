package osfile

import "golang.org/x/sys/unix"

// HasReliableEvents reports whether a directory is on a file system that only this kernel writes to, so that inotify sees
// the edits. That excludes network shares and the host's folders in a virtual machine.
func HasReliableEvents(dir string) bool {
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) != nil {
		return false
	}

	switch uint32(stat.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, unix.TMPFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC:
		return true
	}
	return false
}
