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

// Disk is an in-memory file system that can simulate a power failure.
type Disk struct {
	fuse.RawFileSystem // rejects unsupported operations

	mu          sync.Mutex // guards the fields below and all inodes
	poweredOff  bool
	inodes      map[uint64]*inode
	unsyncedOps []dirOp // unsynced directory changes, in order
}

// inode is a file or a directory.
type inode struct {
	id      uint64
	modTime time.Time

	entries, syncedEntries map[string]*inode // current and synced directory entries

	data, syncedData     []byte // current and synced file contents
	dirtyStart, dirtyEnd int    // the dirty byte range; the lengths may also differ
}

// dirOp is an atomic directory change. It links a name to an inode, or unlinks it if the inode is nil. A rename
// also removes the old name from oldDir.
type dirOp struct {
	dir, oldDir   *inode
	name, oldName string
	node          *inode
}

// apply changes the current entries, or the synced ones.
func (o dirOp) apply(synced bool) {
	names, oldNames := o.dir.entries, o.oldDir.entries
	if synced {
		names, oldNames = o.dir.syncedEntries, o.oldDir.syncedEntries
	}
	delete(oldNames, o.oldName)
	if o.node == nil {
		delete(names, o.name)
	} else {
		names[o.name] = o.node
	}
}

// syncDir makes a directory's changes durable. A rename between directories is atomic, so it also makes the earlier
// changes of the other directory durable. The caller holds mu.
func (d *Disk) syncDir(dir *inode) {
	needed := map[*inode]bool{dir: true}
	var synced, unsynced []dirOp // newest first
	for _, o := range slices.Backward(d.unsyncedOps) {
		if needed[o.dir] || needed[o.oldDir] {
			needed[o.dir], needed[o.oldDir], synced = true, true, append(synced, o)
		} else {
			unsynced = append(unsynced, o)
		}
	}
	for _, o := range slices.Backward(synced) {
		o.apply(true)
	}
	slices.Reverse(unsynced)
	d.unsyncedOps = unsynced
}

// New returns an empty disk.
func New() *Disk {
	d := &Disk{RawFileSystem: fuse.NewDefaultRawFileSystem(), inodes: map[uint64]*inode{}}
	d.newInode(true)
	return d
}

// newInode creates an inode. The caller holds mu.
func (d *Disk) newInode(dir bool) *inode {
	n := &inode{id: uint64(len(d.inodes) + 1), modTime: time.Now()}
	if dir {
		n.entries, n.syncedEntries = map[string]*inode{}, map[string]*inode{}
	}
	d.inodes[n.id] = n
	return n
}

// Mount mounts the disk at dir. Call unmount after all processes that use it have exited. An error means that
// FUSE is unavailable or that the user may not mount.
func (d *Disk) Mount(dir string) (unmount func() error, err error) {
	s, err := fuse.NewServer(d, dir, &fuse.MountOptions{
		DirectMount:              true,
		FsName:                   "lossyfs",
		Name:                     "lossyfs",
		DisableXAttrs:            true,
		DisableReadDirPlus:       true,
		ExplicitDataCacheControl: true,
	})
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
	d.poweredOff = true
	kill()
}

// sectorSize is the size of an atomic disk write.
const sectorSize = 512

// Crash returns a random state that a real disk could have after a power failure.
//
// A prefix of each directory's unsynced changes survives. Each unsynced sector has either its new or its old
// contents, or zeros if it did not exist. A file's length is between its old and new length.
func (d *Disk) Crash(rng *rand.Rand) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	stopped := map[*inode]bool{}
	for _, o := range d.unsyncedOps {
		if stopped[o.dir] || stopped[o.oldDir] || rng.IntN(3) == 0 {
			stopped[o.dir], stopped[o.oldDir] = true, true
		} else {
			o.apply(true)
		}
	}
	after := New()
	after.copySurvivingTree(after.inodes[1], d.inodes[1], rng)
	return after
}

// copySurvivingTree copies the contents of a directory that survive a crash.
func (d *Disk) copySurvivingTree(to, from *inode, rng *rand.Rand) {
	for _, name := range slices.Sorted(maps.Keys(from.syncedEntries)) {
		old := from.syncedEntries[name]
		n := d.newInode(old.entries != nil)
		to.entries[name], to.syncedEntries[name] = n, n
		if old.entries != nil {
			d.copySurvivingTree(n, old, rng)
			continue
		}
		n.data = old.dataAfterCrash(rng)
		n.syncedData = slices.Clone(n.data)
	}
}

// dataAfterCrash returns a file's contents after a power failure.
func (n *inode) dataAfterCrash(rng *rand.Rand) []byte {
	size := len(n.syncedData)
	switch short, long := min(len(n.syncedData), len(n.data)), max(len(n.syncedData), len(n.data)); rng.IntN(3) {
	case 0:
		size = len(n.data)
	case 1:
		size = short + rng.IntN(long-short+1)
	}
	out := make([]byte, size)
	copy(out, n.syncedData)
	all := rng.IntN(2) == 0
	for at := n.dirtyStart / sectorSize * sectorSize; at < n.dirtyEnd; at += sectorSize {
		if end := min(at+sectorSize, size, len(n.data)); at < end && (all || rng.IntN(2) == 0) {
			copy(out[at:end], n.data[at:end])
		}
	}
	return out
}

// write writes b at the given offset.
func (n *inode) write(at int, b []byte) {
	if end := at + len(b); end > len(n.data) {
		n.markDirty(len(n.data), end)
		n.data = append(n.data, make([]byte, end-len(n.data))...)
	}
	copy(n.data[at:], b)
	n.markDirty(at, at+len(b))
}

func (n *inode) truncate(size int) {
	if size > len(n.data) {
		n.write(size, nil)
		return
	}
	n.markDirty(size, len(n.data))
	n.data = n.data[:size]
}

func (n *inode) markDirty(from, to int) {
	n.modTime = time.Now()
	if n.dirtyStart < n.dirtyEnd {
		from, to = min(from, n.dirtyStart), max(to, n.dirtyEnd)
	}
	n.dirtyStart, n.dirtyEnd = from, to
}

func (n *inode) sync() {
	n.syncedData = append(n.syncedData[:min(len(n.syncedData), len(n.data))], make([]byte, max(0, len(n.data)-len(n.syncedData)))...)
	if n.dirtyStart < len(n.data) {
		copy(n.syncedData[n.dirtyStart:], n.data[n.dirtyStart:min(n.dirtyEnd, len(n.data))])
	}
	n.dirtyStart, n.dirtyEnd = 0, 0
}

func (n *inode) attr() fuse.Attr {
	a := fuse.Attr{
		Ino:     n.id,
		Mode:    syscall.S_IFREG | 0o600,
		Nlink:   1,
		Size:    uint64(len(n.data)),
		Blocks:  uint64(len(n.data)+sectorSize-1) / sectorSize,
		Blksize: 4096,
		Owner:   fuse.Owner{Uid: uint32(os.Getuid()), Gid: uint32(os.Getgid())},
	}
	if n.entries != nil {
		a.Mode = syscall.S_IFDIR | 0o700
	}
	a.SetTimes(&n.modTime, &n.modTime, &n.modTime)
	return a
}
