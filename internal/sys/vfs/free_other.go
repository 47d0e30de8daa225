//go:build !unix

package vfs

import "math"

// freeBytes reports unlimited space on this platform, where only write errors reveal a full disk.
func freeBytes(string) (int64, error) { return math.MaxInt64, nil }
