// Package simdisk is an in-memory disk for tests that can simulate a power failure before any operation. It tracks
// synced and unsynced state separately for file contents and directory entries. After a crash, a test sees what a real
// disk could leave behind: torn or reordered writes, lost renames, and files without their data.
package simdisk

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// ErrPowerFailure is returned by every write operation after the simulated power failure.
var ErrPowerFailure = errors.New("power is off")

// Disk is an in-memory vfs.FS. Set its exported fields only while it is not in use.
type Disk struct {
	PowerFailsAtStep int                         // number of the write operation at which power fails; 0 = never
	Capacity         int64                       // capacity in bytes; 0 = unlimited
	Fail             func(op, name string) error // injects errors for: open, read, create, append, write, sync, truncate, close, rename, remove, mkdir, syncdir

	mu            sync.Mutex // guards the fields below and all inodes
	writeOpCount  int        // write operations so far
	inodes        map[string]*inode
	durableInodes map[string]*inode
	unsyncedOps   []dirOp // unsynced directory operations, in order
}

// inode is a file or directory. Files can only be appended to or truncated, so the durable content is data[:syncedLen]
// followed by truncatedSyncedData.
type inode struct {
	isDir               bool
	data                []byte
	syncedLen           int    // length of the durable prefix of data
	truncatedSyncedData []byte // durable bytes removed by an unsynced truncation
}

// dirOp is an atomic directory operation that links or unlinks each of its names.
type dirOp struct {
	names []string
	nodes []*inode // nil unlinks the name
}

// New returns an empty disk.
func New() *Disk {
	root := &inode{isDir: true}
	return &Disk{inodes: map[string]*inode{"/": root}, durableInodes: map[string]*inode{"/": root}}
}

// WriteSteps returns the number of write operations so far.
func (d *Disk) WriteSteps() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.writeOpCount
}

// beginWriteOp counts a write operation and returns any simulated failure. The caller must hold mu.
func (d *Disk) beginWriteOp(op, name string) error {
	d.writeOpCount++
	if d.PowerFailsAtStep > 0 && d.writeOpCount >= d.PowerFailsAtStep {
		return ErrPowerFailure
	}
	return d.injectedError(op, name)
}

func (d *Disk) injectedError(op, name string) error {
	if d.Fail == nil {
		return nil
	}
	if err := d.Fail(op, name); err != nil {
		return &fs.PathError{Op: op, Path: name, Err: err}
	}
	return nil
}

func notExistError(op, name string) error {
	return &fs.PathError{Op: op, Path: name, Err: fs.ErrNotExist}
}

// lookupFile returns the inode of a file. The caller holds mu.
func (d *Disk) lookupFile(op, name string) (*inode, error) {
	n := d.inodes[name]
	switch {
	case n == nil:
		return nil, notExistError(op, name)
	case n.isDir:
		return nil, &fs.PathError{Op: op, Path: name, Err: syscall.EISDIR}
	}
	return n, nil
}

// applyUnsynced applies a directory operation without making it durable. The caller must hold mu.
func (d *Disk) applyUnsynced(o dirOp) {
	o.apply(d.inodes)
	d.unsyncedOps = append(d.unsyncedOps, o)
}

func (o dirOp) apply(names map[string]*inode) {
	for i, name := range o.names {
		if o.nodes[i] == nil {
			delete(names, name)
		} else {
			names[name] = o.nodes[i]
		}
	}
}

// Open implements vfs.FS.
func (d *Disk) Open(name string) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.injectedError("open", name); err != nil {
		return nil, err
	}
	n, err := d.lookupFile("open", name)
	if err != nil {
		return nil, err
	}
	return &fileHandle{disk: d, node: n, name: name}, nil
}

// Create implements vfs.FS.
func (d *Disk) Create(name string) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.beginWriteOp("create", name); err != nil {
		return nil, err
	}
	if p := d.inodes[filepath.Dir(name)]; p == nil || !p.isDir {
		return nil, notExistError("create", name)
	}
	if n := d.inodes[name]; n != nil {
		if n.isDir {
			return nil, &fs.PathError{Op: "create", Path: name, Err: syscall.EISDIR}
		}
		n.truncate(0)
		return &fileHandle{disk: d, node: n, name: name, writable: true}, nil
	}
	n := &inode{}
	d.applyUnsynced(dirOp{[]string{name}, []*inode{n}})
	return &fileHandle{disk: d, node: n, name: name, writable: true}, nil
}

// Append implements vfs.FS.
func (d *Disk) Append(name string) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.beginWriteOp("append", name); err != nil {
		return nil, err
	}
	n, err := d.lookupFile("append", name)
	if err != nil {
		return nil, err
	}
	return &fileHandle{disk: d, node: n, name: name, writable: true}, nil
}

// Rename implements vfs.FS, for files.
func (d *Disk) Rename(oldname, newname string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.beginWriteOp("rename", newname); err != nil {
		return err
	}
	n, err := d.lookupFile("rename", oldname)
	if err != nil {
		return err
	}
	if p := d.inodes[filepath.Dir(newname)]; p == nil || !p.isDir {
		return notExistError("rename", newname)
	}
	d.applyUnsynced(dirOp{[]string{oldname, newname}, []*inode{nil, n}})
	return nil
}

// Remove implements vfs.FS, for files.
func (d *Disk) Remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.beginWriteOp("remove", name); err != nil {
		return err
	}
	if _, err := d.lookupFile("remove", name); err != nil {
		return err
	}
	d.applyUnsynced(dirOp{[]string{name}, []*inode{nil}})
	return nil
}

// MkdirAll implements vfs.FS.
func (d *Disk) MkdirAll(dir string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.inodes[dir]; n != nil && n.isDir {
		return nil
	}
	for at, rest := "/", strings.TrimPrefix(dir, "/"); rest != ""; {
		var part string
		part, rest, _ = strings.Cut(rest, "/")
		at = filepath.Join(at, part)
		if d.inodes[at] != nil {
			continue
		}
		if err := d.beginWriteOp("mkdir", at); err != nil {
			return err
		}
		d.applyUnsynced(dirOp{[]string{at}, []*inode{{isDir: true}}})
		if err := d.beginWriteOp("syncdir", filepath.Dir(at)); err != nil {
			return err
		}
		d.syncDir(filepath.Dir(at))
	}
	return nil
}

// ReadDir implements vfs.FS.
func (d *Disk) ReadDir(dir string) (list []fs.DirEntry, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.injectedError("readdir", dir); err != nil {
		return nil, err
	}
	if n := d.inodes[dir]; n == nil || !n.isDir {
		return nil, notExistError("readdir", dir)
	}
	for _, name := range slices.Sorted(maps.Keys(d.inodes)) {
		if filepath.Dir(name) == dir && name != dir {
			list = append(list, fs.FileInfoToDirEntry(newFileInfo(name, d.inodes[name])))
		}
	}
	return list, nil
}

// Stat implements vfs.FS.
func (d *Disk) Stat(name string) (fs.FileInfo, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.inodes[name]
	if n == nil {
		return nil, notExistError("stat", name)
	}
	return newFileInfo(name, n), nil
}

// SyncDir implements vfs.FS.
func (d *Disk) SyncDir(dir string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.beginWriteOp("syncdir", dir); err != nil {
		return err
	}
	if n := d.inodes[dir]; n == nil || !n.isDir {
		return notExistError("syncdir", dir)
	}
	d.syncDir(dir)
	return nil
}

// syncDir makes a directory's operations durable, along with earlier operations in directories linked to it by renames.
// The caller must hold mu.
func (d *Disk) syncDir(dir string) {
	dirs := map[string]bool{dir: true}
	var wait []dirOp
	done := make([]bool, len(d.unsyncedOps))
	for i := len(d.unsyncedOps) - 1; i >= 0; i-- {
		done[i] = slices.ContainsFunc(d.unsyncedOps[i].names, func(name string) bool { return dirs[filepath.Dir(name)] })
		for _, name := range d.unsyncedOps[i].names {
			if done[i] {
				dirs[filepath.Dir(name)] = true
			}
		}
	}
	for i, o := range d.unsyncedOps {
		if done[i] {
			o.apply(d.durableInodes)
		} else {
			wait = append(wait, o)
		}
	}
	d.unsyncedOps = wait
}

// Free implements vfs.FS.
func (d *Disk) Free(string) (int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.Capacity == 0 {
		return math.MaxInt64, nil
	}
	return max(0, d.Capacity-d.usedBytes()), nil
}

func (d *Disk) usedBytes() (n int64) {
	for _, f := range d.inodes {
		n += int64(len(f.data))
	}
	return n
}

// SetCapacity changes Capacity while the disk is used.
func (d *Disk) SetCapacity(room int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.Capacity = room
}

// SetFail changes Fail while the disk is used.
func (d *Disk) SetFail(fail func(op, name string) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.Fail = fail
}

// Files returns the names of all files, sorted.
func (d *Disk) Files() (list []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, n := range d.inodes {
		if !n.isDir {
			list = append(list, name)
		}
	}
	slices.Sort(list)
	return list
}

// Get returns a file's content, or nil if it does not exist.
func (d *Disk) Get(name string) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.inodes[name]; n != nil {
		return slices.Clone(n.data)
	}
	return nil
}

// Put durably writes a file and creates its parent directories.
func (d *Disk) Put(name string, content []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for dir := filepath.Dir(name); d.inodes[dir] == nil; dir = filepath.Dir(dir) {
		n := &inode{isDir: true}
		d.inodes[dir], d.durableInodes[dir] = n, n
	}
	n := &inode{data: slices.Clone(content), syncedLen: len(content)}
	d.inodes[name], d.durableInodes[name] = n, n
}

// FlipBit inverts one bit of a file to simulate silent corruption.
func (d *Disk) FlipBit(name string, bit int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inodes[name].data[bit/8] ^= 1 << (bit % 8)
}

type fileHandle struct {
	disk       *Disk
	node       *inode
	name       string
	writable   bool
	readOffset int64
}

// Read implements io.Reader.
func (h *fileHandle) Read(p []byte) (int, error) {
	n, err := h.ReadAt(p, h.readOffset)
	h.readOffset += int64(n)
	if n > 0 {
		err = nil
	}
	return n, err
}

// ReadAt implements io.ReaderAt.
func (h *fileHandle) ReadAt(p []byte, off int64) (int, error) {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if err := h.disk.injectedError("read", h.name); err != nil {
		return 0, err
	}
	if off >= int64(len(h.node.data)) {
		return 0, io.EOF
	}
	n := copy(p, h.node.data[off:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Write implements io.Writer. Like a real disk, it may write only part of b if the power fails or the disk fills up.
func (h *fileHandle) Write(b []byte) (int, error) {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if !h.writable {
		return 0, &fs.PathError{Op: "write", Path: h.name, Err: syscall.EBADF}
	}
	if err := h.disk.beginWriteOp("write", h.name); err != nil {
		n := len(b) / 2
		h.node.data = append(h.node.data, b[:n]...)
		return n, err
	}
	if free := h.disk.Capacity - h.disk.usedBytes(); h.disk.Capacity > 0 && int64(len(b)) > free {
		n := max(0, free)
		h.node.data = append(h.node.data, b[:n]...)
		return int(n), &fs.PathError{Op: "write", Path: h.name, Err: syscall.ENOSPC}
	}
	h.node.data = append(h.node.data, b...)
	return len(b), nil
}

// Sync implements vfs.File.
func (h *fileHandle) Sync() error {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if err := h.disk.beginWriteOp("sync", h.name); err != nil {
		return err
	}
	h.node.syncedLen, h.node.truncatedSyncedData = len(h.node.data), nil
	return nil
}

// Truncate implements vfs.File.
func (h *fileHandle) Truncate(size int64) error {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if err := h.disk.beginWriteOp("truncate", h.name); err != nil {
		return err
	}
	h.node.truncate(int(size))
	return nil
}

func (n *inode) truncate(size int) {
	size = min(size, len(n.data))
	if size < n.syncedLen {
		n.truncatedSyncedData = append(slices.Clone(n.data[size:n.syncedLen]), n.truncatedSyncedData...)
		n.syncedLen = size
	}
	n.data = n.data[:size:size]
}

// Stat implements vfs.File.
func (h *fileHandle) Stat() (fs.FileInfo, error) {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	return newFileInfo(h.name, h.node), nil
}

// Close implements vfs.File.
func (h *fileHandle) Close() error {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if h.writable {
		return h.disk.beginWriteOp("close", h.name)
	}
	return nil
}
