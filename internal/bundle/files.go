package bundle

import (
	"io"
	"io/fs"
	"time"

	"golang.org/x/text/unicode/norm"
)

// files is a bundle's read-only file system. Its files support ReadAt and Seek for http.FileServerFS, and have no
// modification time.
type files struct {
	nodes   map[string]*node
	content io.ReaderAt // the whole archive
}

// Open implements fs.FS.
func (f *files) Open(name string) (fs.File, error) {
	if !fs.ValidPath(name) {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrInvalid}
	}
	n, ok := f.nodes[name]
	if !ok { // Pack stores names in Unicode NFC, but the request may use another form
		n, ok = f.nodes[norm.NFC.String(name)]
	}
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	if n.dir {
		return &dir{node: n}, nil
	}
	return &file{node: n, SectionReader: io.NewSectionReader(f.content, n.offset, n.size)}, nil
}

// file is an open file, backed by a section of the archive.
type file struct {
	node *node
	*io.SectionReader
}

func (f *file) Stat() (fs.FileInfo, error) { return info{f.node}, nil }
func (f *file) Close() error               { return nil }

// dir is an open directory.
type dir struct {
	node *node
	next int
}

func (d *dir) Stat() (fs.FileInfo, error) { return info{d.node}, nil }
func (d *dir) Close() error               { return nil }

func (d *dir) Read([]byte) (int, error) {
	return 0, &fs.PathError{Op: "read", Path: d.node.name, Err: fs.ErrInvalid}
}

// ReadDir implements fs.ReadDirFile.
func (d *dir) ReadDir(n int) ([]fs.DirEntry, error) {
	rest := d.node.children[d.next:]
	if n > 0 {
		if len(rest) == 0 {
			return nil, io.EOF
		}
		rest = rest[:min(n, len(rest))]
	}
	d.next += len(rest)
	entries := make([]fs.DirEntry, len(rest))
	for i, child := range rest {
		entries[i] = fs.FileInfoToDirEntry(info{child})
	}
	return entries, nil
}

// info implements fs.FileInfo for a tree node.
type info struct{ node *node }

func (i info) Name() string     { return i.node.name }
func (i info) Size() int64      { return i.node.size }
func (info) ModTime() time.Time { return time.Time{} }
func (i info) IsDir() bool      { return i.node.dir }

// Sys returns the perigee.Digest of a file's contents; nil for a directory.
func (i info) Sys() any {
	if i.node.dir {
		return nil
	}
	return i.node.digest
}

func (i info) Mode() fs.FileMode {
	if i.node.dir {
		return fs.ModeDir | 0o555
	}
	return 0o444
}
