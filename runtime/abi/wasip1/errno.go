package wasip1

import (
	"errors"
	"io/fs"
	"syscall"
)

// errno is a WASI error code.
type errno uint32

// The error codes that this package returns.
const (
	errnoSuccess     errno = 0
	errnoAcces       errno = 2
	errnoAgain       errno = 6
	errnoBadf        errno = 8
	errnoBusy        errno = 10
	errnoConnRefused errno = 14
	errnoConnReset   errno = 15
	errnoExist       errno = 20
	errnoFault       errno = 21
	errnoFbig        errno = 22
	errnoIlseq       errno = 25
	errnoInval       errno = 28
	errnoIO          errno = 29
	errnoIsDir       errno = 31
	errnoLoop        errno = 32
	errnoMfile       errno = 33
	errnoNameTooLong errno = 37
	errnoNoEnt       errno = 44
	errnoNoSpc       errno = 51
	errnoNoSys       errno = 52
	errnoNotDir      errno = 54
	errnoNotEmpty    errno = 55
	errnoNotSock     errno = 57
	errnoNotSup      errno = 58
	errnoRofs        errno = 69
	errnoSpipe       errno = 70
	errnoTimedOut    errno = 73
	errnoNotCapable  errno = 76
)

// errnoOf translates an error of a file system.
func errnoOf(err error) errno {
	switch {
	case err == nil:
		return errnoSuccess
	case errors.Is(err, fs.ErrNotExist):
		return errnoNoEnt
	case errors.Is(err, fs.ErrPermission):
		return errnoAcces
	case errors.Is(err, fs.ErrInvalid), errors.Is(err, syscall.EINVAL):
		return errnoInval
	case errors.Is(err, syscall.ENOTDIR):
		return errnoNotDir
	case errors.Is(err, syscall.ENOTEMPTY):
		return errnoNotEmpty
	case errors.Is(err, syscall.EBUSY):
		return errnoBusy
	case errors.Is(err, syscall.ENOSPC):
		return errnoNoSpc
	case errors.Is(err, syscall.EFBIG):
		return errnoFbig
	case errors.Is(err, syscall.EISDIR):
		return errnoIsDir
	case errors.Is(err, syscall.ELOOP):
		return errnoLoop
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		return errnoMfile
	}
	return errnoIO
}
