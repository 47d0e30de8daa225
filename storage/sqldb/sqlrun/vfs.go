package sqlrun

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"sync/atomic"
	"syscall"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/vfs"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// Scratch files are journals, temporary tables and the runs of a sort.
const (
	maxScratchInMemory   = 256 << 10 // per file
	maxScratchBytes      = 2 << 30   // per connection; it covers the journal of the largest transaction
	maxAdminScratchBytes = 64 << 30
)

var errScratchFull = errors.New("the statement needs too much temporary disk space")

// lastVFSNumber makes the names unique in the library's registry, which is global.
var lastVFSNumber atomic.Uint64

// fileSystem is all that one connection can reach. Whatever name SQLite asks for, it gets the database once, and otherwise a
// scratch file without a name.
type fileSystem struct {
	conn    *conn
	hasMain bool
}

func (fs *fileSystem) Open(_ string, flags vfs.OpenFlag) (vfs.File, vfs.OpenFlag, error) {
	if !fs.hasMain {
		fs.hasMain = true
		return mainFile{conn: fs.conn}, flags, nil
	}
	return &scratchFile{conn: fs.conn}, flags, nil
}
func (*fileSystem) Delete(string, bool) error                   { return nil }
func (*fileSystem) Access(string, vfs.AccessFlag) (bool, error) { return false, nil }
func (*fileSystem) FullPathname(name string) (string, error)    { return name, nil }

// privateFile has the methods of a file that is neither shared nor synced.
type privateFile struct{}

func (privateFile) Close() error                     { return nil }
func (privateFile) Sync(vfs.SyncFlag) error          { return nil }
func (privateFile) Lock(vfs.LockLevel) error         { return nil }
func (privateFile) Unlock(vfs.LockLevel) error       { return nil }
func (privateFile) CheckReservedLock() (bool, error) { return false, nil }
func (privateFile) SectorSize() int                  { return 512 }
func (privateFile) DeviceCharacteristics() vfs.DeviceCharacteristic {
	return vfs.IOCAP_POWERSAFE_OVERWRITE | vfs.IOCAP_SAFE_APPEND | vfs.IOCAP_SEQUENTIAL
}

// mainFile is the File of the current call. Pages pass through conn.page, because a hard stop makes SQLite's buffers fault,
// and that must not happen inside the store.
type mainFile struct {
	privateFile
	conn *conn
}

// noteError keeps the first error of a file, which SQLite reduces to a code.
func (c *conn) noteError(err error) error {
	if err != nil && c.fileError == nil {
		c.fileError = err
	}
	return err
}

func (m mainFile) Lock(level vfs.LockLevel) error {
	if level > vfs.LOCK_SHARED && !m.conn.run.locked {
		return sqlite3.READONLY
	}
	return nil
}

// SQLite keeps its cache of pages if these bytes of the header are those that it has last read or written. They include the number
// of pages, which is never as large as in impossibleVersion.
const (
	versionOffset     = 24
	versionBytes      = 16
	impossibleVersion = "\x00\x00\x00\x00\xff\xff\xff\xff\x00\x00\x00\x00\x00\x00\x00\x00"
)

// hasLeftEmptyFile reports whether the file has pages, but had none in the connection's previous transaction.
//
// SQLite caches the first page of an empty file as zeros without reading it, so it still remembers the version from before. A
// connection can return to that version: it serves a writer, then a reader that does not see the commit yet, and then one that does.
func (c *conn) hasLeftEmptyFile() bool {
	wasEmpty := c.sawEmptyFile
	c.sawEmptyFile = c.run.file.Pages() == 0
	return wasEmpty && !c.sawEmptyFile
}

func (m mainFile) ReadAt(p []byte, offset int64) (n int, err error) {
	c := m.conn
	if offset == versionOffset && len(p) == versionBytes && c.hasLeftEmptyFile() {
		return copy(p, impossibleVersion), nil
	}

	for n < len(p) {
		at := offset + int64(n)
		if at/pagedb.PageSize >= int64(c.run.file.Pages()) {
			return n, io.EOF
		}
		c.run.out.Fuel += fuelPerPage
		if err := c.run.file.ReadPage(uint32(at/pagedb.PageSize), c.page[:]); err != nil {
			return n, c.noteError(err)
		}
		n += copy(p[n:], c.page[at%pagedb.PageSize:])
	}
	return n, nil
}

func (m mainFile) WriteAt(p []byte, offset int64) (int, error) {
	c := m.conn
	if len(p) != pagedb.PageSize || offset%pagedb.PageSize != 0 || offset/pagedb.PageSize > math.MaxUint32 {
		return 0, c.noteError(fmt.Errorf("%w: a write must be one page of %d bytes", pagedb.ErrInvalid, pagedb.PageSize))
	}
	c.run.out.Fuel += fuelPerPage
	copy(c.page[:], p)
	return len(p), c.noteError(c.run.file.WritePage(uint32(offset/pagedb.PageSize), c.page[:]))
}

func (m mainFile) Truncate(size int64) error {
	return m.conn.noteError(m.conn.run.file.Truncate(uint32(size / pagedb.PageSize)))
}

func (m mainFile) Size() (int64, error) { return int64(m.conn.run.file.Pages()) * pagedb.PageSize, nil }

func (m mainFile) CommitPhaseTwo() error {
	m.conn.committed = true
	return nil
}

// scratchFile starts in memory, and moves to a file that is already deleted when it grows.
type scratchFile struct {
	privateFile
	conn *conn
	size int64
	data []byte
	disk *os.File
}

func (s *scratchFile) ReadAt(p []byte, offset int64) (int, error) {
	if s.disk != nil {
		return s.disk.ReadAt(p, offset)
	}
	if n := copy(p, s.data[min(offset, s.size):]); n < len(p) {
		return n, io.EOF
	}
	return len(p), nil
}

func (s *scratchFile) WriteAt(p []byte, offset int64) (int, error) {
	if err := s.grow(offset + int64(len(p))); err != nil {
		return 0, s.conn.noteError(err)
	}
	if s.disk == nil {
		return copy(s.data[offset:], p), nil
	}
	n, err := s.disk.WriteAt(p, offset)
	if errors.Is(err, syscall.ENOSPC) {
		err = s.conn.noteError(errScratchFull)
	}
	return n, err
}

func (s *scratchFile) grow(size int64) error {
	c, more := s.conn, size-s.size
	if more <= 0 {
		return nil
	}

	limit := int64(maxScratchBytes)
	if c.run.call.Admin {
		limit = maxAdminScratchBytes
	}
	if c.scratchBytes+more > limit {
		return errScratchFull
	}

	const checkEvery = 16 << 20
	diskCheckDue := size/checkEvery > s.size/checkEvery
	if diskCheckDue && c.pool.cfg.Full != nil && c.pool.cfg.Full() != nil {
		return errScratchFull
	}

	switch {
	case s.disk != nil:
	case size <= maxScratchInMemory:
		s.data = append(s.data, make([]byte, more)...)
	default:
		if err := s.moveToDisk(); err != nil {
			return fmt.Errorf("create a temporary file: %w", err)
		}
	}
	s.size, c.scratchBytes = size, c.scratchBytes+more
	return nil
}

func (s *scratchFile) moveToDisk() (err error) {
	if s.disk, err = osfile.CreateTemp(s.conn.pool.cfg.TempDir, "sql-scratch-"); err != nil {
		return err
	}
	if err = os.Remove(s.disk.Name()); err == nil {
		_, err = s.disk.Write(s.data)
	}
	s.data = nil
	return err
}

func (s *scratchFile) Truncate(size int64) error {
	if size >= s.size {
		return nil
	}
	s.size, s.conn.scratchBytes = size, s.conn.scratchBytes-(s.size-size)
	if s.disk != nil {
		return s.disk.Truncate(size)
	}
	s.data = s.data[:size]
	return nil
}

func (s *scratchFile) Size() (int64, error) { return s.size, nil }

func (s *scratchFile) Close() error {
	s.conn.scratchBytes -= s.size
	s.size = 0
	if s.disk != nil {
		return s.disk.Close()
	}
	return nil
}
