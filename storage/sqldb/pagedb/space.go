package pagedb

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee/storage/replica"
)

// maxOverwriteBytes limits the changes that a group commits during a shortage of space. Even a transaction that does not enlarge
// its database takes space, in the log and in the history. Without a limit, updates would use up the disk's reserve, and then
// nothing could be deleted.
const maxOverwriteBytes = 4 << 20

var errDiskFull = fmt.Errorf("%w: the disk of its primary is full", ErrFull)

// checkSpace returns an error if the transaction may not commit for lack of space. Deleting data must remain possible.
func (f *File) checkSpace() error {
	shortage := f.set.cfg.CheckSpace(f.db.group.Status())
	spent := f.set.overwrites.spent(f.db.group, shortage != nil)
	if shortage == nil {
		return nil
	}

	grows := f.pages > f.lockedPages
	withinAllowance := spent+len(f.dirty.pages)*PageSize <= maxOverwriteBytes
	if !grows && (withinAllowance || f.freesPages()) {
		return nil
	}
	return fmt.Errorf("%w: %v", ErrFull, shortage)
}

// checkRoomForImport returns an error if a file of some size would fill a disk. A small one may still replace a large database
// on a full disk.
func (f *File) checkRoomForImport(size int64) error {
	if f.set == nil || size <= maxOverwriteBytes {
		return nil
	}

	status := f.key.group.Status()
	primary, receivers := status, status
	primary.Members = []replica.Member{{Node: status.Leader}}
	receivers.Members = slices.DeleteFunc(slices.Clone(status.Members), func(m replica.Member) bool {
		return m.Node == status.Leader || slices.Contains(status.Target.Full, m.Node) // a full member gets no entries
	})

	var spilled int64 // the primary keeps a large file on its disk until the commit
	if size > memoryPages*PageSize {
		spilled = size
	}
	if err := cmp.Or(f.set.cfg.CheckRoom(primary, size+spilled), f.set.cfg.CheckRoom(receivers, size)); err != nil {
		return fmt.Errorf("%w: the import was refused, because %v: free space there", ErrFull, err)
	}
	return nil
}

// freesPages reports whether the transaction leaves fewer pages in use.
func (f *File) freesPages() bool {
	if f.pages < f.lockedPages {
		return true
	}
	var before, after [PageSize]byte
	found, err := f.layers.read(0, before[:])
	if !found {
		f.view.ReadPage(f.stored, 0, before[:])
	}
	return err == nil && f.read(0, after[:]) == nil && field(after[:], offsetFreePages) > field(before[:], offsetFreePages)
}

// overwrites counts the bytes that each group has changed since its shortage of space began.
type overwrites struct {
	mu    sync.Mutex             // guards bytes
	bytes map[*replica.Group]int // has entries only for the groups that are short of space
}

// spent returns a group's count. It also starts or ends the counting.
func (o *overwrites) spent(g *replica.Group, short bool) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !short {
		delete(o.bytes, g)
		return 0
	}
	if o.bytes == nil {
		o.bytes = map[*replica.Group]int{}
	}
	spent := o.bytes[g]
	o.bytes[g] = spent
	return spent
}

// add counts a part of a batch.
func (o *overwrites) add(g *replica.Group, diffBytes int) {
	const rowBytes = 256 // about what its rows take beside the diff
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, short := o.bytes[g]; short {
		o.bytes[g] += diffBytes + rowBytes
	}
}

// expire forgets the groups whose primary has changed.
func (o *overwrites) expire() {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.bytes, func(g *replica.Group, _ int) bool { return !g.Reads() })
}
