// Package tempdir implements a guest's in-memory /tmp directory, which lasts for one request. It is independent of the
// ABI, returns syscall errors and starts no goroutines.
package tempdir

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Root is the directory's path in fs.FS form.
const Root = "tmp"

// chunkSize is the unit in which file memory is allocated.
const chunkSize = 64 << 10

// nodesPerChunk is the number of files and directories whose metadata is charged as one chunk.
const nodesPerChunk = 64

// Dir is an in-memory directory tree. A nil Dir contains no paths.
type Dir struct {
	root               *Node
	nodeCount          int
	reservedNodes      int                    // number of nodes for which memory is reserved
	reserveMemory      func(bytes int64) bool // reserves memory for the rest of the request, if available
	freeReservedChunks int                    // reserved chunks that are free for reuse
}

// Node is a file or a directory in memory.
type Node struct {
	entries    map[string]*Node // nil for a regular file
	chunks     map[int64][]byte // keyed by chunk index; holes have no entry
	size       int64
	modTime    time.Time
	openCount  int
	copiedFrom *Node // the node of which this is a copy, or nil
	unlinked   bool  // unlinked, but kept until it is closed
}

// Beside returns an empty /tmp to mount alongside files, or nil if files already has a tmp entry. take reserves memory
// for the rest of the request and reports whether it succeeded.
func Beside(files fs.FS, take func(bytes int64) bool) *Dir {
	if _, err := fs.Stat(files, Root); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return &Dir{root: NewDir(), reserveMemory: take}
}

// Size returns the file's size in bytes.
func (n *Node) Size() int64 { return n.size }

// SetModTime sets the modification time.
func (n *Node) SetModTime(t time.Time) { n.modTime = t }

// NewDir returns an empty directory node to pass to Dir.Add.
func NewDir() *Node { return &Node{entries: map[string]*Node{}, modTime: time.Now()} }

// Entry returns the entry for /tmp in a listing of the root directory.
func (t *Dir) Entry() fs.DirEntry { return Named(t.root, Root) }

// Used reports whether /tmp contains any files or directories.
func (t *Dir) Used() bool { return t != nil && t.nodeCount > 0 }

// Has reports whether a path is Root or lies below it.
func (t *Dir) Has(name string) bool {
	return t != nil && (name == Root || strings.HasPrefix(name, Root+"/"))
}

// Find returns the node at a path.
func (t *Dir) Find(name string) (*Node, error) {
	n := t.root
	for rest := strings.TrimPrefix(name, Root); rest != ""; {
		var part string
		part, rest, _ = strings.Cut(rest[1:], "/")
		if rest != "" {
			rest = "/" + rest
		}
		if n.entries == nil {
			return nil, syscall.ENOTDIR
		}
		if n = n.entries[part]; n == nil {
			return nil, syscall.ENOENT
		}
	}
	return n, nil
}

// Add inserts a file or directory at a path that must not exist yet.
func (t *Dir) Add(name string, n *Node) error {
	if _, err := t.Find(name); err == nil {
		return syscall.EEXIST
	}
	parent, err := t.Find(path.Dir(name))
	switch {
	case err != nil:
		return err
	case parent.entries == nil:
		return syscall.ENOTDIR
	case parent.unlinked:
		return syscall.ENOENT
	case t.nodeCount < t.reservedNodes:
	case !t.reserveMemory(chunkSize):
		return syscall.ENOSPC
	default:
		t.reservedNodes += nodesPerChunk
	}
	t.nodeCount++
	n.modTime = time.Now()
	parent.entries[path.Base(name)], parent.modTime = n, n.modTime
	return nil
}

// Remove unlinks a file or an empty directory.
func (t *Dir) Remove(name string) error {
	n, err := t.Find(name)
	switch {
	case err != nil:
		return err
	case n == t.root:
		return syscall.EBUSY
	case len(n.entries) > 0:
		return syscall.ENOTEMPTY
	}
	t.removeEntry(name)
	t.nodeCount--
	n.unlinked = true
	t.freeIfUnused(n)
	return nil
}

// removeEntry deletes an entry from its parent directory.
func (t *Dir) removeEntry(name string) {
	parent, _ := t.Find(path.Dir(name))
	delete(parent.entries, path.Base(name))
	parent.modTime = time.Now()
}

// Rename moves a file or directory, replacing any existing destination.
func (t *Dir) Rename(from, to string) error {
	n, err := t.Find(from)
	if err != nil {
		return err
	}
	switch old, err := t.Find(to); {
	case n == t.root, old == t.root:
		return syscall.EBUSY
	case strings.HasPrefix(to, from+"/"):
		return syscall.EINVAL
	case old == n:
		return nil
	case err != nil && err != syscall.ENOENT:
		return err
	case old != nil && old.entries != nil && n.entries == nil:
		return syscall.EISDIR
	case old != nil && old.entries == nil && n.entries != nil:
		return syscall.ENOTDIR
	case old != nil:
		if err := t.Remove(to); err != nil {
			return err
		}
	}
	parent, err := t.Find(path.Dir(to))
	if err != nil {
		return err
	}
	t.removeEntry(from)
	parent.entries[path.Base(to)], parent.modTime = n, time.Now()
	return nil
}

// Open keeps a file's content alive until Close, even if the file is unlinked.
func (t *Dir) Open(n *Node) { n.openCount++ }

// Close releases the reference taken by Open.
func (t *Dir) Close(n *Node) {
	n.openCount--
	t.freeIfUnused(n)
}

// freeIfUnused frees a file's memory once it is unlinked and closed.
func (t *Dir) freeIfUnused(n *Node) {
	if n.unlinked && n.openCount == 0 {
		t.Resize(n, 0)
	}
}

// Resize truncates a file or extends it with zeros.
func (t *Dir) Resize(n *Node, size int64) error {
	if size > MaxFile {
		return syscall.EFBIG
	}
	if size < n.size {
		if last := size / chunkSize; n.chunks[last] != nil && size%chunkSize > 0 {
			if !t.makeWritable(n, last) {
				return syscall.ENOSPC
			}
			clear(n.chunks[last][size%chunkSize:])
		}
		for i := range n.chunks {
			if i*chunkSize >= size {
				if n.ownsChunk(i) {
					t.freeReservedChunks++
				}
				delete(n.chunks, i)
			}
		}
	}
	n.size, n.modTime = size, time.Now()
	return nil
}

// MaxFile is the maximum file size, which equals the largest possible guest memory.
const MaxFile = 4 << 30

// Write writes b at an offset. The write is short if memory runs out.
func (t *Dir) Write(n *Node, b []byte, at int64) (written int, err error) {
	if at > MaxFile-int64(len(b)) {
		return 0, syscall.EFBIG
	}
	for written < len(b) {
		i, from := (at+int64(written))/chunkSize, (at+int64(written))%chunkSize
		if !t.makeWritable(n, i) {
			if written == 0 {
				return 0, syscall.ENOSPC
			}
			break
		}
		written += copy(n.chunks[i][from:], b[written:])
	}
	n.size, n.modTime = max(n.size, at+int64(written)), time.Now()
	return written, nil
}

// File adapts a named node to the io/fs interfaces. It always reports the node's current size.
type File struct {
	*Node
	name string
}

// Named returns a File for a node with the given name.
func Named(n *Node, name string) File { return File{n, path.Base(name)} }

func (f File) Name() string               { return f.name }
func (f File) ModTime() time.Time         { return f.modTime }
func (f File) IsDir() bool                { return f.entries != nil }
func (f File) Sys() any                   { return nil }
func (f File) Type() fs.FileMode          { return f.Mode().Type() }
func (f File) Info() (fs.FileInfo, error) { return f, nil }
func (f File) Stat() (fs.FileInfo, error) { return f, nil }
func (f File) Close() error               { return nil }
func (f File) Read([]byte) (int, error)   { return 0, fs.ErrInvalid } // use ReadAt; descriptors track the offset

func (f File) Mode() fs.FileMode {
	if f.IsDir() {
		return fs.ModeDir | 0o700
	}
	return 0o600
}

// ReadAt implements io.ReaderAt.
func (f File) ReadAt(b []byte, at int64) (n int, err error) {
	b = b[:max(0, min(int64(len(b)), f.size-at))]
	for n < len(b) {
		i, from := (at+int64(n))/chunkSize, (at+int64(n))%chunkSize
		part := b[n:min(len(b), n+int(chunkSize-from))]
		if chunk := f.chunks[i]; chunk != nil {
			copy(part, chunk[from:])
		} else {
			clear(part)
		}
		n += len(part)
	}
	if n == 0 {
		return 0, io.EOF
	}
	return n, nil
}

// List returns the entries of a directory.
func (t *Dir) List(name string) ([]fs.DirEntry, error) {
	n, err := t.Find(name)
	if err == nil && n.entries == nil {
		err = syscall.ENOTDIR
	}
	if err != nil {
		return nil, err
	}
	out := make([]fs.DirEntry, 0, len(n.entries))
	for _, name := range slices.Sorted(maps.Keys(n.entries)) {
		out = append(out, Named(n.entries[name], name))
	}
	return out, nil
}
