package sandbox

import (
	"bytes"
	"encoding/binary"
	"os"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// TestMemoryResetRestoresWrittenPagesThatWereSwappedOut swaps out the pages that a request wrote, before the reset.
func TestMemoryResetRestoresWrittenPagesThatWereSwappedOut(t *testing.T) {
	swaps, err := os.ReadFile("/proc/swaps")
	if err != nil || bytes.Count(swaps, []byte("\n")) < 2 {
		t.Skip("needs kernel support: swap space")
	}
	tracker, err := openDirtyPageTracker()
	if err != nil {
		t.Skipf("needs kernel support: dirty page tracking (%v)", err)
	}
	defer tracker.close()
	want := make([]byte, 64*pageBytes)
	for at := 0; at < len(want)/2; at += 2 * smallPageBytes {
		want[at] = byte(at>>12) | 1
	}
	img, err := newImage(want, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer img.close()
	for name, written := range map[string]func(uint64, int64, func(int64, int64)) error{"default": tracker.forEachDirtyRange, "read": tracker.readDirtyPages} {
		tracker.forEachDirtyRange = written
		m, err := newLinearMemory(1<<26, 0, func(int64) bool { return true })
		if err != nil {
			t.Fatal(err)
		}
		defer m.release()
		if err := m.space.load(img); err != nil {
			t.Fatal(err)
		}
		got := m.Reallocate(uint64(len(want)))
		for at := 0; at < len(got); at += smallPageBytes {
			got[at+7] = 0xaa
		}
		if err := unix.Madvise(got, unix.MADV_PAGEOUT); err != nil {
			t.Skipf("needs kernel support: MADV_PAGEOUT (%v)", err)
		}
		if n := swapped(t, got); n < len(got)/smallPageBytes/2 {
			t.Skipf("needs kernel support: swapping on demand (%d of %d frames were swapped out)", n, len(got)/smallPageBytes)
		}
		if _, err := tracker.restore(got, img, new(knownPages)); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want) {
			t.Errorf("%s: the memory is not what it was", name)
		}
	}
}

// swapped counts the pages of b that are in swap space.
func swapped(t *testing.T, b []byte) (n int) {
	f, err := os.Open("/proc/self/pagemap")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	entries := make([]byte, len(b)/smallPageBytes*pagemapEntryBytes)
	if _, err := f.ReadAt(entries, int64(uintptr(unsafe.Pointer(unsafe.SliceData(b))))/int64(smallPageBytes)*pagemapEntryBytes); err != nil {
		t.Fatal(err)
	}
	for ; len(entries) > 0; entries = entries[pagemapEntryBytes:] {
		if binary.NativeEndian.Uint64(entries)&pagemapEntrySwapped != 0 {
			n++
		}
	}
	return n
}
