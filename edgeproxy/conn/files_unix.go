//go:build unix

package conn

import (
	"errors"
	"syscall"
)

// socketHasError reports whether a socket has a pending error. Reading SO_ERROR clears it.
func socketHasError(fd uintptr) bool {
	why, err := syscall.GetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_ERROR)
	return err != nil || why != 0
}

// isOutOfFiles reports whether err means that the process or the system has run out of file descriptors.
func isOutOfFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
