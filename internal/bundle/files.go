package bundle

import (
	"io"
	"io/fs"
	"time"

	"golang.org/x/text/unicode/norm"
)

// archiveFS is a bundle's read-only file system. Its files support ReadAt and Seek for http.FileServerFS, and have no
// modification time.
type archiveFS struct {
	nodes   map[string]*treeNode
	content io.ReaderAt // the whole archive
}

// Open implements fs.FS.
func (f *archiveFS) Open(name string) (fs.File, error) {
	n, err := f.lookup(name)
	if err != nil {
		return nil, err
	}
	if n.dir {
		return &archiveDir{node: n}, nil
	}
	return &archiveFile{node: n, SectionReader: *io.NewSectionReader(f.content, n.offset, n.size)}, nil
}

// Stat implements fs.StatFS.
func (f *archiveFS) Stat(name string) (fs.FileInfo, error) {
	n, err := f.lookup(name)
	if err != nil {
		return nil, err
	}
	return nodeInfo{n}, nil
}

func (f *archiveFS) lookup(name string) (*treeNode, error) {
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
	return n, nil
}

// archiveFile is an open file, backed by a section of the archive.
type archiveFile struct {
	node *treeNode
	io.SectionReader
}

func (f *archiveFile) Stat() (fs.FileInfo, error) { return nodeInfo{f.node}, nil }
func (f *archiveFile) Close() error               { return nil }

// Sequential returns a reader for a regular file of a Bundle that is cheaper for long transfers. It may fill less of a buffer
// than the file itself, which guests expect to be read in full.
func Sequential(f fs.File) io.ReadSeeker { return alignedFile{f.(*archiveFile)} }

type alignedFile struct{ *archiveFile }

// Read ends a long read at the boundary of a checksum block, so that the following ones need no intermediate buffer.
func (f alignedFile) Read(p []byte) (int, error) {
	at, _ := f.Seek(0, io.SeekCurrent) // cannot fail
	end := at + int64(len(p))
	if len(p) > checksumBlockSize && end < f.node.size {
		p = p[:len(p)-int((f.node.offset+end)%checksumBlockSize)]
	}
	return f.archiveFile.Read(p)
}

// archiveDir is an open directory.
type archiveDir struct {
	node      *treeNode
	nextEntry int
}

func (d *archiveDir) Stat() (fs.FileInfo, error) { return nodeInfo{d.node}, nil }
func (d *archiveDir) Close() error               { return nil }

func (d *archiveDir) Read([]byte) (int, error) {
	return 0, &fs.PathError{Op: "read", Path: d.node.name, Err: fs.ErrInvalid}
}

// ReadDir implements fs.ReadDirFile.
func (d *archiveDir) ReadDir(n int) ([]fs.DirEntry, error) {
	rest := d.node.children[d.nextEntry:]
	if n > 0 {
		if len(rest) == 0 {
			return nil, io.EOF
		}
		rest = rest[:min(n, len(rest))]
	}
	d.nextEntry += len(rest)
	entries := make([]fs.DirEntry, len(rest))
	for i, child := range rest {
		entries[i] = fs.FileInfoToDirEntry(nodeInfo{child})
	}
	return entries, nil
}

// nodeInfo implements fs.FileInfo for a tree node.
type nodeInfo struct{ node *treeNode }

func (i nodeInfo) Name() string     { return i.node.name }
func (i nodeInfo) Size() int64      { return i.node.size }
func (nodeInfo) ModTime() time.Time { return time.Time{} }
func (i nodeInfo) IsDir() bool      { return i.node.dir }

// Sys returns the perigee.Digest of a file's contents; nil for a directory.
func (i nodeInfo) Sys() any {
	if i.node.dir {
		return nil
	}
	return i.node.digest
}

func (i nodeInfo) Mode() fs.FileMode {
	if i.node.dir {
		return fs.ModeDir | 0o555
	}
	return 0o444
}
