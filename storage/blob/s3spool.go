package blob

import (
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// maxSpooledBytes bounds the disk space that a node uses for the copies of uploads to S3.
const maxSpooledBytes = 2 << 30

// spoolSpace provides the files in which uploads are kept until a service has accepted them.
type spoolSpace struct {
	dir   string
	fits  func(size int64) bool // optional
	bytes *semaphore.Weighted
}

func newSpoolSpace(dir string, fits func(size int64) bool) *spoolSpace {
	return &spoolSpace{dir, fits, semaphore.NewWeighted(maxSpooledBytes)}
}

// create returns a file that is already deleted, or nil if there is no room.
func (s *spoolSpace) create(size int64) (file *os.File, release func()) {
	if (s.fits != nil && !s.fits(size)) || !s.bytes.TryAcquire(size) {
		return nil, func() {}
	}
	file, err := osfile.CreateTemp(s.dir, "upload-")
	if err != nil {
		s.bytes.Release(size)
		return nil, func() {}
	}
	_ = os.Remove(file.Name()) // the upload does not depend on it
	return file, func() {
		file.Close()
		s.bytes.Release(size)
	}
}

// spool lets a stream be read again from its start. The reader of an earlier attempt may still be active.
type spool struct {
	source io.Reader
	err    atomic.Pointer[error] // of source; it is no failure of the service
	lost   atomic.Bool           // file lacks bytes that were read

	mu   sync.Mutex // guards the fields below, and the use of source
	file *os.File   // nil if there was no room
	read int64      // from source
}

var errSpoolLost = errors.New("the start of the upload was not kept")

// canRepeat reports whether a new reader would get all bytes.
func (s *spool) canRepeat() bool { return !s.lost.Load() && s.err.Load() == nil }

type spoolReader struct {
	*spool
	offset int64
}

func (r *spoolReader) Read(p []byte) (n int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.offset == r.read:
		n, err = r.readSource(p)
	case r.lost.Load():
		err = errSpoolLost
	default:
		n, err = r.file.ReadAt(p[:min(int64(len(p)), r.read-r.offset)], r.offset)
	}
	r.offset += int64(n)
	return n, err
}

func (s *spool) readSource(p []byte) (int, error) {
	if err := s.err.Load(); err != nil {
		return 0, *err
	}
	n, err := s.source.Read(p)
	if err != nil && err != io.EOF {
		s.err.Store(&err)
	}
	if n > 0 && !s.lost.Load() {
		_, errWrite := s.file.WriteAt(p[:n], s.read) // it fails for a nil file
		s.lost.Store(errWrite != nil)
	}
	s.read += int64(n)
	return n, err
}
