//go:build !unix

package conn

func openFileLimit() uint64 { return 0 }

func socketHasError(uintptr) bool { return true }

func isOutOfFiles(error) bool { return false }
