package sandbox

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/perigee-edge/perigee"
)

const (
	guardInterval = 100 * time.Millisecond

	// maxDiskReserve is the free space that is kept for the node. It exceeds what a program writes until the guard reacts.
	maxDiskReserve = 2 << 30

	// A layer below negligibleBytes is not worth its instance's life.
	negligibleBytes = 4 << 20

	// A layer is measured when the disk has lost enough space for it to matter, and otherwise this often.
	measureInterval = 10 * time.Second
)

// diskSpace is the condition of the disk that has the writable layers.
type diskSpace struct{ free, reserve int64 }

func (s diskSpace) isLow() bool { return s.free < s.reserve }

func spaceOf(dir string) (diskSpace, error) {
	const bytesPerInode = 16 << 10 // the default ratio of ext4
	var disk unix.Statfs_t
	err := unix.Statfs(dir, &disk)
	space := diskSpace{int64(disk.Bavail) * int64(disk.Bsize), min(maxDiskReserve, int64(disk.Blocks)*int64(disk.Bsize)/4)}
	if disk.Files > 0 && disk.Ffree < uint64(space.reserve/bytesPerInode) {
		space.free = min(space.free, int64(disk.Ffree)*bytesPerInode)
	}
	return space, err
}

// diskGuard kills the instances whose files exceed their limit or crowd out the node. File system quotas would need
// privileges, so it watches the free space, which is cheap, and measures layers when that shrinks.
type diskGuard struct {
	mu     sync.Mutex // mu guards the fields below, and those of the layers
	layers []*guardedLayer
	last   diskSpace
}

type guardedLayer struct {
	limit   int64
	measure func() (int64, error)
	kill    func(reason string)

	size      int64
	growth    int64 // the space that the disk has lost since size was measured
	dueAt     time.Time
	measuring bool
	killed    bool
}

// add guards a layer until remove is called, which must be after the layer is erased.
func (g *diskGuard) add(l *guardedLayer) (remove func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.layers = append(g.layers, l)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.layers = slices.DeleteFunc(g.layers, func(other *guardedLayer) bool { return other == l })
	}
}

func (g *diskGuard) run(dir string) {
	for range time.Tick(guardInterval) {
		if space, err := spaceOf(dir); err == nil {
			g.check(space)
		}
	}
}

func (g *diskGuard) check(space diskSpace) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if space.isLow() && g.last.isLow() { // the previous check has had the layers measured
		g.evictLocked(space)
	}
	for _, l := range g.layers {
		l.growth += max(g.last.free-space.free, 0)
		matters := l.size+l.growth > l.limit || (space.isLow() && l.growth > negligibleBytes)
		if !l.measuring && !l.killed && (matters || time.Now().After(l.dueAt)) {
			l.measuring, l.growth = true, 0
			go g.measure(l) // a layer with many files must not delay the others
		}
	}
	g.last = space
}

// evictLocked kills the instance with the largest layer, if all layers together hold more than remains free. So they take
// at most half of the reserve, and small ones survive a disk that something else fills.
func (g *diskGuard) evictLocked(space diskSpace) {
	var total int64
	largest := new(guardedLayer)
	for _, l := range g.layers {
		if l.killed && l.size > negligibleBytes {
			space.free += l.size // it is being erased
			continue
		}
		total += l.size
		if l.size > largest.size {
			largest = l
		}
	}
	if space.isLow() && total > space.free && largest.size > negligibleBytes {
		largest.killed = true
		largest.kill(fmt.Sprintf("its files took %d MiB of the node's disk, which is nearly full: write less, or make room there", largest.size>>20))
	}
}

func (g *diskGuard) measure(l *guardedLayer) {
	began := time.Now()
	size, err := l.measure()
	g.mu.Lock()
	defer g.mu.Unlock()
	l.size, l.measuring = size, false
	l.dueAt = time.Now().Add(max(measureInterval, ScanPause*time.Since(began)))
	switch {
	case size > l.limit:
		l.killed = true
		l.kill(fmt.Sprintf("its files exceeded %s: raise container.disk", perigee.Bytes(l.limit)))
	case errors.Is(err, errTooDeep):
		l.killed = true
		l.kill(err.Error())
	}
}
