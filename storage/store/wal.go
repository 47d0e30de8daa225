package store

import (
	"hash/crc32"
	"sync"
	"sync/atomic"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/vfs"
)

// SQLite verifies the write-ahead log only when it replays it. Afterwards it would return a damaged page, and a checkpoint
// would copy that page into the database with a new, valid checksum. The VFS therefore remembers a checksum of each page
// that is written to the log or replayed from it, and verifies every read.

// The layout of a write-ahead log: a header, then frames that consist of a header and a page.
const (
	pageBytes        = 4096
	walHeaderBytes   = 32
	frameHeaderBytes = 24
	frameBytes       = frameHeaderBytes + pageBytes
)

// walChecksums is shared by all connections to one write-ahead log.
type walChecksums struct {
	users   int          // guarded by openLogs.mu
	damaged atomic.Bool  // a read has failed; SQLite does not report that if it happens in a checkpoint
	length  atomic.Int64 // the end of the page written last; the file may be longer, because it is reused

	mu    sync.Mutex       // guards pages
	pages map[int64]uint32 // by offset
}

// openLogs holds the checksums of the logs that are open, by path.
type openLogs struct {
	mu   sync.Mutex
	logs map[string]*walChecksums
}

func (o *openLogs) get(path string) *walChecksums {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.logs[path]
}

func (o *openLogs) open(path string, file vfs.File) *walFile {
	o.mu.Lock()
	defer o.mu.Unlock()
	sums := o.logs[path]
	if sums == nil {
		sums = &walChecksums{pages: map[int64]uint32{}}
		o.logs[path] = sums
	}
	sums.users++
	return &walFile{
		File: file,
		sums: sums,
		release: sync.OnceFunc(func() {
			o.mu.Lock()
			defer o.mu.Unlock()
			sums.users--
			if sums.users == 0 {
				delete(o.logs, path)
			}
		}),
	}
}

// walFile is one connection's handle for a write-ahead log.
type walFile struct {
	vfs.File
	sums    *walChecksums
	release func()

	// SQLite writes a frame's header and its page with two calls, which WriteAt joins into one system call.
	frame    []byte // a header that waits for its page, or empty
	frameAt  int64
	lastRead int64 // the offset of the last read, if no write has followed; else 0
}

func isPage(p []byte, offset int64) bool {
	return len(p) == pageBytes && offset%frameBytes == walHeaderBytes+frameHeaderBytes
}

func (f *walFile) remember(page []byte, offset int64) {
	sum := crc32.Checksum(page, castagnoli)
	f.sums.mu.Lock()
	defer f.sums.mu.Unlock()
	f.sums.pages[offset] = sum
}

// WriteAt implements vfs.File. SQLite writes each page of the log with one call.
func (f *walFile) WriteAt(p []byte, offset int64) (int, error) {
	if isPage(p, offset) {
		f.remember(p, offset)
		f.sums.length.Store(offset + pageBytes)
	}
	rewritten := f.lastRead == offset // SQLite corrects a checksum by reading the frame and writing only its header
	f.lastRead = 0
	if len(f.frame) > 0 && offset == f.frameAt+frameHeaderBytes {
		f.frame = append(f.frame, p...)
		return len(p), f.flush()
	}
	if err := f.flush(); err != nil {
		return 0, err
	}
	if len(p) == frameHeaderBytes && offset%frameBytes == walHeaderBytes && !rewritten {
		f.frame, f.frameAt = append(f.frame, p...), offset
		return len(p), nil
	}
	return f.File.WriteAt(p, offset)
}

func (f *walFile) flush() (err error) {
	if len(f.frame) > 0 {
		_, err = f.File.WriteAt(f.frame, f.frameAt)
		f.frame = f.frame[:0]
	}
	return err
}

// Sync implements vfs.File.
func (f *walFile) Sync(flags vfs.SyncFlag) error {
	if err := f.flush(); err != nil {
		return err
	}
	return f.File.Sync(flags)
}

// ReadAt implements vfs.File.
func (f *walFile) ReadAt(p []byte, offset int64) (int, error) {
	if err := f.flush(); err != nil {
		return 0, err
	}
	f.lastRead = offset
	n, err := f.File.ReadAt(p, offset)
	switch {
	case n == frameBytes: // a replay, in which SQLite verifies the frame
		f.remember(p[frameHeaderBytes:], offset+frameHeaderBytes)
	case isPage(p[:n], offset):
		f.sums.mu.Lock()
		want, known := f.sums.pages[offset]
		f.sums.mu.Unlock()
		if known && crc32.Checksum(p, castagnoli) != want {
			f.sums.damaged.Store(true)
			return 0, sqlite3.IOERR_DATA
		}
	}
	return n, err
}

// Truncate implements vfs.File. The last connection empties the log when it closes. If a power cut left a part of that log,
// SQLite would replay old pages over newer ones.
func (f *walFile) Truncate(size int64) error {
	if err := f.File.Truncate(size); err != nil || size > 0 {
		return err
	}
	f.sums.length.Store(0)
	return f.Sync(vfs.SYNC_NORMAL)
}

// Close implements vfs.File.
func (f *walFile) Close() error {
	f.release()
	return f.File.Close()
}
