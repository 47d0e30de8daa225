package usage

import (
	"encoding/binary"
	"hash/crc32"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/perigee-edge/perigee"
)

const (
	slotSize        = 512
	keySize         = 264
	countersPerSlot = 30
	colChecksum     = countersPerSlot - 1
)

// slot is the on-disk form of a row. Once claimed, it belongs to one key and stays in place while the table is in use.
type slot struct {
	inUse       atomic.Uint32
	keyChecksum uint32
	key         [keySize]byte
	counters    [countersPerSlot]atomic.Uint64
}

// Compile-time checks that slot matches the file layout.
var (
	_ [slotSize - unsafe.Sizeof(slot{})]byte
	_ [unsafe.Sizeof(slot{}) - slotSize]byte
	_ [colChecksum - numColumns]byte
)

// slotAt returns the i-th slot of the mapped file.
func slotAt(file []byte, i int) *slot {
	b := file[fileHeaderSize+i*slotSize:][:slotSize]
	return (*slot)(unsafe.Pointer(&b[0])) // aligned: mappings start at a page, and sizes are multiples of 8
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// assignKey assigns a free slot to k, or returns false if k is too long. A crash midway leaves the slot free.
func (s *slot) assignKey(k Key) bool {
	var b [keySize]byte
	at := 0
	for _, part := range []string{k.Function, string(k.Revision), string(k.Region), k.Caller, k.Account} {
		if len(part) > 255 || at+1+len(part) > keySize {
			return false
		}
		b[at] = byte(len(part))
		at += 1 + copy(b[at+1:], part)
	}
	for i := range s.counters {
		s.counters[i].Store(0)
	}
	s.key = b
	s.keyChecksum = crc32.Checksum(b[:], castagnoli)
	s.inUse.Store(1)
	return true
}

// readKey returns the slot's key and reports whether the slot is in use or corrupt.
func (s *slot) readKey() (k Key, taken, damaged bool) {
	switch s.inUse.Load() {
	case 0:
		return k, false, false
	case 1:
	default:
		return k, false, true
	}
	if s.keyChecksum != crc32.Checksum(s.key[:], castagnoli) {
		return k, false, true
	}
	var parts [5]string
	rest := s.key[:]
	for i := range parts {
		if i == 4 && len(rest) == 0 {
			break // written by release 5b61081, which has no accounts
		}
		if len(rest) == 0 || int(rest[0]) >= len(rest) {
			return k, false, true
		}
		n := int(rest[0])
		parts[i], rest = string(rest[1:1+n]), rest[1+n:]
	}
	return Key{parts[0], perigee.RevisionID(parts[1]), perigee.Region(parts[2]), parts[3], parts[4]}, true, false
}

// free marks the slot as unused.
func (s *slot) free() {
	s.inUse.Store(0)
	s.keyChecksum = 0
}

// add atomically adds each nonzero counter of c and updates the row's timestamps.
func (s *slot) add(c *Counts, now int64) {
	plus := func(i int, n uint64) {
		if n != 0 {
			s.counters[i].Add(n)
		}
	}
	plus(colRequests, c.Requests)
	plus(colErrors, c.Errors)
	plus(colAbortedRequests, c.Cut)
	plus(colFuel, c.Fuel)
	plus(colWallTime, c.Wall)
	plus(colGuestTime, c.Guest)
	plus(colMemoryPageMicroseconds, c.PageMicros)
	plus(colBytesIn, c.BytesIn)
	plus(colBytesOut, c.BytesOut)
	plus(colFreshInstanceStarts, c.Fresh)
	plus(colSnapshotStarts, c.Image)
	plus(colReusedInstanceStarts, c.Reset)
	plus(colColdStarts, c.Cold)
	plus(colStoredKiBSeconds, c.Stored)
	s.raiseCounterTo(colPeakPages, c.PeakPages)
	s.raiseCounterTo(colLastUpdate, uint64(max(1, now)))
	if s.counters[colFirstUpdate].Load() == 0 {
		s.counters[colFirstUpdate].CompareAndSwap(0, uint64(max(1, now)))
	}
}

func (s *slot) raiseCounterTo(i int, n uint64) {
	for {
		old := s.counters[i].Load()
		if n <= old || s.counters[i].CompareAndSwap(old, n) {
			return
		}
	}
}

func (s *slot) row(k Key) Row {
	r := Row{Key: k, Other: k == Key{}}
	for i, n := range r.counterPointers() {
		if n != nil {
			*n = s.counters[i].Load()
		}
	}
	r.First, r.Last = unixTime(s.counters[colFirstUpdate].Load()), unixTime(s.counters[colLastUpdate].Load())
	return r
}

func unixTime(seconds uint64) time.Time { return time.Unix(int64(min(seconds, 1<<40)), 0).UTC() }

// checksum returns the CRC-32C of the row's key and counters.
func (s *slot) checksum() uint64 {
	sum := crc32.Checksum(s.key[:], castagnoli)
	var b [8]byte
	for i := range colChecksum {
		binary.NativeEndian.PutUint64(b[:], s.counters[i].Load())
		sum = crc32.Update(sum, castagnoli, b[:])
	}
	return uint64(sum)
}

// storeChecksum stores a checksum of the counters so that disk corruption can be detected. The counters must not
// change afterwards.
func (s *slot) storeChecksum() { s.counters[colChecksum].Store(s.checksum()) }

// isCorrupt reports whether a row no longer matches the checksum that storeChecksum wrote.
func (s *slot) isCorrupt() bool { return s.counters[colChecksum].Load() != s.checksum() }

// fileHeader is the header of the usage file.
type fileHeader struct {
	version, slotSize, slotCount, checksumState uint32
	createdAt                                   int64
}

const (
	fileMagic            = "perigee usage\n\x00\x00"
	fileVersion          = 1
	fileHeaderSize       = 4096
	headerChecksumOffset = 40
)

// Values of fileHeader.checksumState. Any other value means that the row checksums cannot be trusted.
const (
	rowChecksumsStale = 0
	rowChecksumsValid = 2
)

func (h fileHeader) write(b []byte) {
	copy(b, fileMagic)
	o := binary.NativeEndian
	o.PutUint32(b[16:], h.version)
	o.PutUint32(b[20:], h.slotSize)
	o.PutUint32(b[24:], h.slotCount)
	o.PutUint32(b[28:], h.checksumState)
	o.PutUint64(b[32:], uint64(h.createdAt))
	o.PutUint32(b[headerChecksumOffset:], crc32.Checksum(b[:headerChecksumOffset], castagnoli))
}
