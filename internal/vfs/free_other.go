//go:build !unix

package vfs

import "math"

// free reports unlimited space on this platform, where only write errors reveal a full disk.
func free(string) (int64, error) { return math.MaxInt64, nil }
