//go:build !unix

package conn

func socketHasError(uintptr) bool { return true }

func isOutOfFiles(error) bool { return false }
