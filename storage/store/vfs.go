package store

import (
	"net/url"
	"path/filepath"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/vfs"
)

// go-sqlite3 0.38.1 tells SQLite that a file can be mapped into memory, but withdraws the mapper once it finds checksums.
// It then panics in a checkpoint on any connection that has not seen the latest commit, and leaves the file locked.
// This package therefore opens files through a VFS that never offers a mapper.

const vfsName = "perigee-unmapped"

func init() {
	vfs.Register(vfsName, unmappedVFS{vfs.Find("os").(vfs.VFSFilename), &openLogs{logs: map[string]*walChecksums{}}})
}

// checksumsOf returns the checksums of a connection's write-ahead log, or nil if it has not opened one.
func checksumsOf(c *sqlite3.Conn) *walChecksums {
	return vfs.Find(vfsName).(unmappedVFS).logs.get(c.Filename("main").WAL())
}

func openUnmapped(path string) (*sqlite3.Conn, error) {
	escaped := (&url.URL{Path: filepath.ToSlash(path)}).EscapedPath()
	return sqlite3.OpenFlags("file:"+escaped+"?vfs="+vfsName, sqlite3.OPEN_READWRITE|sqlite3.OPEN_URI)
}

type unmappedVFS struct {
	vfs.VFSFilename
	logs *openLogs
}

// osFile lists the features of the library's files that a database with a write-ahead log uses.
type osFile interface {
	vfs.FileSharedMemory
	vfs.FileLockState
	vfs.FileHasMoved
	vfs.FileSizeHint
	vfs.FilePersistWAL
	vfs.FilePowersafeOverwrite
}

// OpenFilename implements vfs.VFSFilename.
func (v unmappedVFS) OpenFilename(name *vfs.Filename, flags vfs.OpenFlag) (vfs.File, vfs.OpenFlag, error) {
	file, flags, err := v.VFSFilename.OpenFilename(name, flags)
	if err != nil {
		return nil, flags, err
	}
	if flags&vfs.OPEN_WAL != 0 {
		return v.logs.open(name.String(), file), flags, nil
	}
	if flags&vfs.OPEN_MAIN_DB != 0 {
		return databaseFile{file.(osFile)}, flags, nil
	}
	return struct{ osFile }{file.(osFile)}, flags, nil
}
