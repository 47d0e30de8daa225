//go:build linux

// Package lossyfs is an in-memory FUSE file system that simulates power failures, for testing programs that
// cannot use package simdisk. It tracks synced and unsynced versions of file contents and directory entries.
// Mount starts goroutines, which run until the file system is unmounted.
package lossyfs

import (
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Disk is a file system.
type Disk struct {
	fuse.RawFileSystem // rejects unsupported operations

	mu    sync.Mutex // guards the fields below and all inodes
	off   bool
	nodes map[uint64]*inode
	ops   []op // unsynced directory changes, in order
}

// inode is a file or a directory.
type inode struct {
	id      uint64
	changed time.Time

	names, keptNames map[string]*inode // current and synced directory entries

	data, kept []byte // current and synced file contents
	from, to   int    // the dirty byte range; the lengths may also differ
}

// op is an atomic directory change. It links a name to an inode, or unlinks it if the inode is nil. A rename
// also removes the old name.
type op struct {
	dir        *inode
	name, gone string
	node       *inode
}

func (o op) apply(names map[string]*inode) {
	delete(names, o.gone)
	if o.node == nil {
		delete(names, o.name)
	} else {
		names[o.name] = o.node
	}
}

// New returns an empty disk.
func New() *Disk {
	d := &Disk{RawFileSystem: fuse.NewDefaultRawFileSystem(), nodes: map[uint64]*inode{}}
	d.add(true)
	return d
}

// add makes an inode; the caller holds mu.
func (d *Disk) add(dir bool) *inode {
	n := &inode{id: uint64(len(d.nodes) + 1), changed: time.Now()}
	if dir {
		n.names, n.keptNames = map[string]*inode{}, map[string]*inode{}
	}
	d.nodes[n.id] = n
	return n
}

// Mount mounts the disk at dir. Call unmount after all processes that use it have exited. An error means that
// FUSE is unavailable or that the user may not mount.
func (d *Disk) Mount(dir string) (unmount func() error, err error) {
	s, err := fuse.NewServer(d, dir, &fuse.MountOptions{DirectMount: true, FsName: "lossyfs", Name: "lossyfs", DisableXAttrs: true, DisableReadDirPlus: true})
	if err != nil {
		return nil, err
	}
	go s.Serve()
	return s.Unmount, s.WaitMount()
}

// Cut simulates a power failure. It blocks file system requests while kill terminates the processes that use
// the disk.
func (d *Disk) Cut(kill func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.off = true
	kill()
}

// sector is the size of an atomic disk write.
const sector = 512

// Crash returns a random state that a real disk could have after a power failure.
//
// A prefix of each directory's unsynced changes survives. Each unsynced sector has either its new or its old
// contents, or zeros if it did not exist. A file's length is between its old and new length.
func (d *Disk) Crash(rng *rand.Rand) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	stopped := map[*inode]bool{}
	for _, o := range d.ops {
		if stopped[o.dir] = stopped[o.dir] || rng.IntN(3) == 0; !stopped[o.dir] {
			o.apply(o.dir.keptNames)
		}
	}
	after := New()
	after.copy(after.nodes[1], d.nodes[1], rng)
	return after
}

// copy copies the contents of a directory that survive a crash.
func (d *Disk) copy(to, from *inode, rng *rand.Rand) {
	for _, name := range slices.Sorted(maps.Keys(from.keptNames)) {
		old := from.keptNames[name]
		n := d.add(old.names != nil)
		if to.names[name], to.keptNames[name] = n, n; old.names != nil {
			d.copy(n, old, rng)
			continue
		}
		n.data = old.crash(rng)
		n.kept = slices.Clone(n.data)
	}
}

// crash returns a file's contents after a power failure.
func (n *inode) crash(rng *rand.Rand) []byte {
	size := len(n.kept)
	switch short, long := min(len(n.kept), len(n.data)), max(len(n.kept), len(n.data)); rng.IntN(3) {
	case 0:
		size = len(n.data)
	case 1:
		size = short + rng.IntN(long-short+1)
	}
	out := make([]byte, size)
	copy(out, n.kept)
	all := rng.IntN(2) == 0
	for at := n.from / sector * sector; at < n.to; at += sector {
		if end := min(at+sector, size, len(n.data)); at < end && (all || rng.IntN(2) == 0) {
			copy(out[at:end], n.data[at:end])
		}
	}
	return out
}

// write writes b at the given offset.
func (n *inode) write(at int, b []byte) {
	if end := at + len(b); end > len(n.data) {
		n.dirty(len(n.data), end)
		n.data = append(n.data, make([]byte, end-len(n.data))...)
	}
	copy(n.data[at:], b)
	n.dirty(at, at+len(b))
}

func (n *inode) truncate(size int) {
	if size > len(n.data) {
		n.write(size, nil)
		return
	}
	n.dirty(size, len(n.data))
	n.data = n.data[:size]
}

func (n *inode) dirty(from, to int) {
	if n.changed = time.Now(); n.from < n.to {
		from, to = min(from, n.from), max(to, n.to)
	}
	n.from, n.to = from, to
}

func (n *inode) sync() {
	n.kept = append(n.kept[:min(len(n.kept), len(n.data))], make([]byte, max(0, len(n.data)-len(n.kept)))...)
	if n.from < len(n.data) {
		copy(n.kept[n.from:], n.data[n.from:min(n.to, len(n.data))])
	}
	n.from, n.to = 0, 0
}

func (n *inode) attr() fuse.Attr {
	a := fuse.Attr{
		Ino: n.id, Mode: syscall.S_IFREG | 0o600, Nlink: 1, Size: uint64(len(n.data)), Blocks: uint64(len(n.data)+sector-1) / sector, Blksize: 4096,
		Owner: fuse.Owner{Uid: uint32(os.Getuid()), Gid: uint32(os.Getgid())},
	}
	if n.names != nil {
		a.Mode = syscall.S_IFDIR | 0o700
	}
	a.SetTimes(&n.changed, &n.changed, &n.changed)
	return a
}
