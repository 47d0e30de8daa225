package osfile

import "os"

// This file chooses the directory for temporary files that may be larger than memory, such as an unpacked backup.

// ScratchDir returns TMPDIR if it is set. Otherwise it returns /tmp, or /var/tmp on systems that keep /tmp in memory, such as
// Debian 13 and Fedora.
func ScratchDir() string {
	if os.Getenv("TMPDIR") != "" {
		return os.TempDir()
	}
	return preferDisk(os.TempDir(), "/var/tmp")
}
