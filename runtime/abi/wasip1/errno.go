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
	success     errno = 0
	acces       errno = 2
	again       errno = 6
	badf        errno = 8
	busy        errno = 10
	connrefused errno = 14
	connreset   errno = 15
	exist       errno = 20
	fault       errno = 21
	fbig        errno = 22
	ilseq       errno = 25
	inval       errno = 28
	ioError     errno = 29
	isdir       errno = 31
	loop        errno = 32
	mfile       errno = 33
	nametoolong errno = 37
	noent       errno = 44
	nospc       errno = 51
	nosys       errno = 52
	notdir      errno = 54
	notempty    errno = 55
	notsock     errno = 57
	notsup      errno = 58
	rofs        errno = 69
	spipe       errno = 70
	timedout    errno = 73
	notcapable  errno = 76
)

// errnoOf translates an error of a file system.
func errnoOf(err error) errno {
	switch {
	case err == nil:
		return success
	case errors.Is(err, fs.ErrNotExist):
		return noent
	case errors.Is(err, fs.ErrPermission):
		return acces
	case errors.Is(err, fs.ErrInvalid), errors.Is(err, syscall.EINVAL):
		return inval
	case errors.Is(err, syscall.ENOTDIR):
		return notdir
	case errors.Is(err, syscall.ENOTEMPTY):
		return notempty
	case errors.Is(err, syscall.EBUSY):
		return busy
	case errors.Is(err, syscall.ENOSPC):
		return nospc
	case errors.Is(err, syscall.EFBIG):
		return fbig
	case errors.Is(err, syscall.EISDIR):
		return isdir
	case errors.Is(err, syscall.ELOOP):
		return loop
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		return mfile
	}
	return ioError
}
