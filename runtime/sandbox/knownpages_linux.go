package sandbox

import (
	"os"

	"golang.org/x/sys/unix"
)

// knownPages remembers the result of an instance's last scan for dirty pages, which costs a tenth of a small request.
//
// A restored page stays private, and another page can become private only through a page fault, also if the kernel writes to it.
// The result therefore holds for as long as the whole process has had no fault, which is usual under a steady load. The memory
// must be excluded from huge pages, because the kernel assembles those in the background.
type knownPages struct {
	ranges []offsetRange
	size   int   // bytes that were scanned
	faults int64 // the process's page faults before the scan; 0 if the ranges are invalid
	misses int   // consecutive resets that needed a scan
}

type offsetRange struct{ from, to int64 }

// Counting faults is a system call too. While it keeps being in vain, only some resets of each cycle try it.
const (
	faultCountCycle = 64
	faultCountTries = 4
)

// restore resets the dirty pages of b to the image, and zeroes those beyond its end. They stay private, and the result is
// their size in bytes.
func (t *dirtyPageTracker) restore(b []byte, img *memoryImage, known *knownPages) (dirty int64, err error) {
	var faults int64
	if t.countsFaults && known.misses%faultCountCycle < faultCountTries {
		faults = pageFaults()
	}
	if faults != 0 && faults == known.faults && len(b) == known.size {
		known.misses = 0
	} else {
		*known = knownPages{ranges: known.ranges[:0], size: len(b), misses: known.misses + 1}
		err := t.forEachDirtyRange(addressOf(b), int64(len(b)), func(from, to int64) {
			known.ranges = append(known.ranges, offsetRange{from, to})
		})
		if err != nil {
			return 0, err
		}
		known.faults = faults
	}
	for _, r := range known.ranges {
		img.restore(b[r.from:r.to], r.from)
		dirty += r.to - r.from
	}
	return dirty, nil
}

// forget makes the next reset scan the memory.
func (k *knownPages) forget() { k.faults = 0 }

// pageFaults returns the number of page faults of all threads so far, or 0 if it is unknown.
func pageFaults() int64 {
	var usage unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &usage); err != nil {
		return 0
	}
	return usage.Minflt + usage.Majflt
}

// kernelCountsFaults reports whether the first write to a page changes pageFaults. Emulators of Linux return a constant.
func kernelCountsFaults() bool {
	page, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Munmap(page) }()
	before := pageFaults()
	page[0] = 1
	return pageFaults() > before
}
