package sandbox

import (
	"bytes"
	"os"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

var smallPageBytes = os.Getpagesize()

// TestMemoryResetFindsEveryWrittenPage dirties more page ranges than the kernel reports in one call, inside and beyond the
// image. All of them must be restored.
func TestMemoryResetFindsEveryWrittenPage(t *testing.T) {
	tracker, err := openDirtyPageTracker()
	if err != nil {
		t.Skipf("needs kernel support: dirty page tracking (%v)", err)
	}
	defer tracker.close()
	t.Run("scan", func(t *testing.T) { findsAll(t, tracker) })
	tracker.forEachDirtyRange = tracker.readDirtyPages
	t.Run("read", func(t *testing.T) { findsAll(t, tracker) })
}

func findsAll(t *testing.T, tracker *dirtyPageTracker) {
	want := make([]byte, 2000*smallPageBytes/pageBytes*pageBytes)
	for at := 0; at < len(want); at += 3 * smallPageBytes {
		want[at] = byte(at>>12) | 1
	}
	img, err := newImage(want, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer img.close()
	m, err := newLinearMemory(1<<28, 0, func(int64) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	defer m.release()
	if err := m.space.load(img); err != nil {
		t.Fatal(err)
	}
	got := m.Reallocate(uint64(len(want) + 640*smallPageBytes))
	want = append(want, make([]byte, 640*smallPageBytes)...)
	for turn := range 3 {
		for at := turn; at < len(got); at += 2 * smallPageBytes {
			got[at] = 0xaa
		}
		if bytes.Equal(got, want) {
			t.Fatal("nothing was written")
		}
		if _, err := tracker.restore(got, img, new(knownPages)); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want) {
			t.Fatalf("turn %d: the memory is not what it was", turn)
		}
	}
}

// TestDirtyPageTrackerStaysCorrectWhenGoroutineStackGrows queries the kernel from new goroutines at every stack depth,
// so that some stacks grow and move at the worst moment.
func TestDirtyPageTrackerStaysCorrectWhenGoroutineStackGrows(t *testing.T) {
	tr, err := openDirtyPageTracker()
	if err != nil {
		t.Skipf("needs kernel support: dirty page tracking (%v)", err)
	}
	defer tr.close()
	size := 64 * smallPageBytes
	mem, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(mem) }()
	for i := 0; i < size; i += 2 * smallPageBytes {
		mem[i] = 1 // every second page, for the maximum number of ranges
	}
	start := uint64(uintptr(unsafe.Pointer(unsafe.SliceData(mem))))
	for depth := range 1000 {
		var wg sync.WaitGroup
		wg.Go(func() {
			nest(depth, func() {
				n := 0
				err := tr.forEachDirtyRange(start, int64(size), func(from, to int64) {
					if from != int64(n)*2*tr.pageSize || to-from != tr.pageSize {
						t.Errorf("depth %d: range %d to %d", depth, from, to)
					}
					n++
				})
				if err != nil || n != size/smallPageBytes/2 {
					t.Errorf("depth %d: %d ranges, %v", depth, n, err)
				}
			})
		})
		wg.Wait()
	}
}

// nest calls f with some more of the stack in use for each level.
//
//go:noinline
func nest(depth int, f func()) {
	if depth == 0 {
		f()
		return
	}
	nest(depth-1, f)
}
