//go:build !unix

package vfs

import "math"

// freeBytes reports unlimited space on this platform, where only write errors reveal a full disk.
func freeBytes(string) (int64, error) { return math.MaxInt64, nil }

// DiskSize returns zeros, because the size of a file system is unknown on this platform.
func DiskSize(string) (size, used int64) { return 0, 0 }

// SameDisk assumes that there is one file system.
func SameDisk(_, _ string) bool { return true }
