package simdisk

import (
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
)

// sectorSize is the unit of atomic writes, in bytes.
const sectorSize = 512

// Crash returns a random state that a real disk could be in after a power failure:
//
//   - A prefix of each directory's unsynced operations is applied. A rename between two directories is applied to both
//     or neither.
//   - Each unsynced sector of a file is either written or keeps its old content, which is zeros for a new sector. The
//     file's length is anywhere between the old and the new length.
func (d *Disk) Crash(rng *rand.Rand) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	after := New()
	names := maps.Clone(d.durableInodes)
	stopped := map[string]bool{}
	for _, o := range d.unsyncedOps {
		happened := rng.IntN(3) > 0
		for _, name := range o.names {
			happened = happened && !stopped[filepath.Dir(name)]
		}
		if happened {
			o.apply(names)
			continue
		}
		for _, name := range o.names {
			stopped[filepath.Dir(name)] = true
		}
	}
	kept := map[*inode]*inode{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		n := names[name]
		if p := after.inodes[filepath.Dir(name)]; p == nil || !p.isDir {
			continue // its directory never reached the disk
		}
		if kept[n] == nil {
			data := n.contentAfterCrash(rng)
			kept[n] = &inode{isDir: n.isDir, data: data, syncedLen: len(data)}
		}
		after.inodes[name], after.durableInodes[name] = kept[n], kept[n]
	}
	return after
}

// contentAfterCrash returns the file's content after a power failure.
func (n *inode) contentAfterCrash(rng *rand.Rand) []byte {
	old := append(slices.Clone(n.data[:n.syncedLen]), n.truncatedSyncedData...)
	if n.syncedLen == len(n.data) && len(n.truncatedSyncedData) == 0 {
		return old
	}
	size := len(old)
	switch short, long := min(len(old), len(n.data)), max(len(old), len(n.data)); rng.IntN(3) {
	case 0:
		size = len(n.data)
	case 1:
		size = short + rng.IntN(long-short+1)
	}
	out := make([]byte, size)
	copy(out, old)
	all := rng.IntN(2) == 0
	for at := n.syncedLen / sectorSize * sectorSize; at < size; at += sectorSize {
		if end := min(at+sectorSize, size, len(n.data)); at < end && (all || rng.IntN(2) == 0) {
			copy(out[max(at, n.syncedLen):], n.data[max(at, n.syncedLen):max(end, n.syncedLen)])
		}
	}
	return out
}
