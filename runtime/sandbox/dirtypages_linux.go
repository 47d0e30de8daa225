package sandbox

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Constants for the PAGEMAP_SCAN ioctl on /proc/self/pagemap (Linux 6.7 and later, linux/fs.h), which lists page ranges
// by category.
const (
	pagemapScanIoctl = 0xc0606610

	pageIsFile    = 1 << 2 // file-backed, and therefore unmodified
	pageIsPresent = 1 << 3
	pageIsSwapped = 1 << 4
	pageIsZero    = 1 << 5 // the kernel's shared zero page
)

type pagemapScanArgs struct {
	size, flags, start, end, walkEnd, vec, vecLen, maxPages       uint64
	categoryInverted, categoryMask, categoryAnyOfMask, returnMask uint64
}

type pageRange struct {
	start, end uint64
	_          uint64 // page categories
}

// pagemapScanBuffer holds the arguments and results of one ioctl. It must be on the heap, because Go may move a stack while the
// kernel holds a pointer into it.
type pagemapScanBuffer struct {
	args   pagemapScanArgs
	ranges [128]pageRange
}

// The bits of an entry of /proc/self/pagemap, which has eight bytes for each page of the process
// (Documentation/admin-guide/mm/pagemap.rst).
const (
	pagemapEntryBytes   = 8
	pagemapEntryFile    = 1 << 61 // file-backed or shared
	pagemapEntrySwapped = 1 << 62
	pagemapEntryPresent = 1 << 63
)

// dirtyPageTracker finds dirty pages, which the kernel has copied on write.
type dirtyPageTracker struct {
	pageSize          int64 // OS page size in bytes
	pagemap           *os.File
	fd                uintptr
	forEachDirtyRange func(start uint64, size int64, found func(from, to int64)) error
	countsFaults      bool      // knownPages may replace a scan
	scanBuffers       sync.Pool // of *pagemapScanBuffer
	readBuffers       sync.Pool // of *[]byte, for reading pagemap entries
}

// openDirtyPageTracker returns an error if the system does not support dirty page tracking.
func openDirtyPageTracker() (*dirtyPageTracker, error) {
	f, err := os.Open("/proc/self/pagemap")
	if err != nil {
		return nil, err
	}
	t := &dirtyPageTracker{
		pageSize:    int64(os.Getpagesize()),
		pagemap:     f,
		fd:          f.Fd(),
		scanBuffers: sync.Pool{New: func() any { return new(pagemapScanBuffer) }},
		readBuffers: sync.Pool{New: func() any { b := make([]byte, 512*pagemapEntryBytes); return &b }},
	}
	t.forEachDirtyRange = t.scanDirtyPages
	probe := make([]byte, t.pageSize)
	at := addressOf(probe) &^ uint64(t.pageSize-1)
	if t.scanDirtyPages(at, t.pageSize, func(int64, int64) {}) == nil {
		t.countsFaults = kernelCountsFaults() // much older kernels omit some faults of their own writes
		return t, nil
	}
	t.forEachDirtyRange = t.readDirtyPages
	if err := t.readDirtyPages(at, t.pageSize, func(int64, int64) {}); err != nil {
		_ = f.Close()
		return nil, err
	}
	return t, nil
}

func (t *dirtyPageTracker) close() { _ = t.pagemap.Close() }

func addressOf(b []byte) uint64 { return uint64(uintptr(unsafe.Pointer(unsafe.SliceData(b)))) }

// privateBytes returns the size of the dirty pages of b.
func (t *dirtyPageTracker) privateBytes(b []byte) (dirty int64, err error) {
	err = t.forEachDirtyRange(addressOf(b), int64(len(b)), func(from, to int64) { dirty += to - from })
	return dirty, err
}

// release drops all pages of b. Later accesses see the mapped image again, or zeroes beyond its end.
func (*dirtyPageTracker) release(b []byte) error { return unix.Madvise(b, unix.MADV_DONTNEED) }

// scanDirtyPages calls found with the offsets of each range of private pages, whether resident or swapped out. The
// kernel may stop a scan early, so the loop resumes from that position.
func (t *dirtyPageTracker) scanDirtyPages(start uint64, size int64, found func(from, to int64)) error {
	sc := t.scanBuffers.Get().(*pagemapScanBuffer)
	defer t.scanBuffers.Put(sc)
	end := start + uint64(size)
	for at := start; at < end; {
		sc.args = pagemapScanArgs{
			size:              uint64(unsafe.Sizeof(pagemapScanArgs{})),
			start:             at,
			end:               end,
			vec:               uint64(uintptr(unsafe.Pointer(&sc.ranges))),
			vecLen:            uint64(len(sc.ranges)),
			categoryInverted:  pageIsFile | pageIsZero,
			categoryMask:      pageIsFile | pageIsZero,
			categoryAnyOfMask: pageIsPresent | pageIsSwapped,
			returnMask:        pageIsPresent | pageIsSwapped,
		}
		n, _, errno := unix.Syscall(unix.SYS_IOCTL, t.fd, pagemapScanIoctl, uintptr(unsafe.Pointer(&sc.args)))
		if errno != 0 {
			return fmt.Errorf("find dirty pages: %w", errno)
		}
		for _, r := range sc.ranges[:n] {
			found(int64(r.start-start), int64(r.end-start))
		}
		if sc.args.walkEnd <= at {
			return errors.New("find dirty pages: scan made no progress")
		}
		at = sc.args.walkEnd
	}
	return nil
}

// readDirtyPages is the fallback for kernels without PAGEMAP_SCAN. It also reports zero pages that were only read,
// which is harmless but slower.
func (t *dirtyPageTracker) readDirtyPages(start uint64, size int64, found func(from, to int64)) error {
	buf := *t.readBuffers.Get().(*[]byte)
	defer t.readBuffers.Put(&buf)
	from := int64(-1) // start of the current range
	for at := int64(0); at < size; {
		entries := buf[:min(int64(len(buf)), (size-at)/t.pageSize*pagemapEntryBytes)]
		if _, err := t.pagemap.ReadAt(entries, (int64(start)+at)/t.pageSize*pagemapEntryBytes); err != nil {
			return fmt.Errorf("find dirty pages: %w", err)
		}
		for ; len(entries) > 0; entries, at = entries[pagemapEntryBytes:], at+t.pageSize {
			e := binary.NativeEndian.Uint64(entries)
			private := e&(pagemapEntryPresent|pagemapEntrySwapped) != 0 && e&pagemapEntryFile == 0
			if private && from < 0 {
				from = at
			}
			if !private && from >= 0 {
				found(from, at)
				from = -1
			}
		}
	}
	if from >= 0 {
		found(from, size)
	}
	return nil
}
