//go:build !unix

package machine

// OpenFiles returns 0, because the limit is not known.
func OpenFiles() uint64 { return 0 }
