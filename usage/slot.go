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
	slotSize = 512
	keySize  = 264
	counters = 30
	colSeal  = counters - 1
)

// slot is the on-disk form of a row. Once claimed, it belongs to one key and stays in place while the table is in use.
type slot struct {
	used  atomic.Uint32
	check uint32
	key   [keySize]byte
	count [counters]atomic.Uint64
}

// Compile-time checks that slot matches the file layout.
var (
	_ [slotSize - unsafe.Sizeof(slot{})]byte
	_ [unsafe.Sizeof(slot{}) - slotSize]byte
	_ [colSeal - columns]byte
)

// slotAt returns the i-th slot of the mapped file.
func slotAt(file []byte, i int) *slot {
	b := file[headSize+i*slotSize:][:slotSize]
	return (*slot)(unsafe.Pointer(&b[0])) // aligned: mappings start at a page, and sizes are multiples of 8
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// claim assigns a free slot to k, or returns false if k is too long. A crash midway leaves the slot free.
func (s *slot) claim(k Key) bool {
	var b [keySize]byte
	at := 0
	for _, part := range []string{k.Function, string(k.Revision), string(k.Region), k.Caller, k.Account} {
		if len(part) > 255 || at+1+len(part) > keySize {
			return false
		}
		b[at] = byte(len(part))
		at += 1 + copy(b[at+1:], part)
	}
	for i := range s.count {
		s.count[i].Store(0)
	}
	s.key = b
	s.check = crc32.Checksum(b[:], castagnoli)
	s.used.Store(1)
	return true
}

// readKey returns the slot's key and reports whether the slot is in use or corrupt.
func (s *slot) readKey() (k Key, taken, damaged bool) {
	switch s.used.Load() {
	case 0:
		return k, false, false
	case 1:
	default:
		return k, false, true
	}
	if s.check != crc32.Checksum(s.key[:], castagnoli) {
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
	s.used.Store(0)
	s.check = 0
}

// add atomically adds each nonzero counter of c and updates the row's timestamps.
func (s *slot) add(c *Counts, now int64) {
	plus := func(i int, n uint64) {
		if n != 0 {
			s.count[i].Add(n)
		}
	}
	plus(colRequests, c.Requests)
	plus(colErrors, c.Errors)
	plus(colCut, c.Cut)
	plus(colFuel, c.Fuel)
	plus(colWall, c.Wall)
	plus(colGuest, c.Guest)
	plus(colPageMicros, c.PageMicros)
	plus(colBytesIn, c.BytesIn)
	plus(colBytesOut, c.BytesOut)
	plus(colFresh, c.Fresh)
	plus(colImage, c.Image)
	plus(colReset, c.Reset)
	plus(colCold, c.Cold)
	plus(colStored, c.Stored)
	s.storeMax(colPeakPages, c.PeakPages)
	s.storeMax(colLast, uint64(max(1, now)))
	if s.count[colFirst].Load() == 0 {
		s.count[colFirst].CompareAndSwap(0, uint64(max(1, now)))
	}
}

func (s *slot) storeMax(i int, n uint64) {
	for {
		old := s.count[i].Load()
		if n <= old || s.count[i].CompareAndSwap(old, n) {
			return
		}
	}
}

func (s *slot) row(k Key) Row {
	r := Row{Key: k, Other: k == Key{}}
	for i, n := range r.fields() {
		if n != nil {
			*n = s.count[i].Load()
		}
	}
	r.First, r.Last = unixTime(s.count[colFirst].Load()), unixTime(s.count[colLast].Load())
	return r
}

func unixTime(seconds uint64) time.Time { return time.Unix(int64(min(seconds, 1<<40)), 0).UTC() }

// checksum returns the CRC-32C of the row's key and counters.
func (s *slot) checksum() uint64 {
	sum := crc32.Checksum(s.key[:], castagnoli)
	var b [8]byte
	for i := range colSeal {
		binary.NativeEndian.PutUint64(b[:], s.count[i].Load())
		sum = crc32.Update(sum, castagnoli, b[:])
	}
	return uint64(sum)
}

// seal stores a checksum of the counters so that disk corruption can be detected. The counters must not change
// afterwards.
func (s *slot) seal() { s.count[colSeal].Store(s.checksum()) }

// corrupt reports whether a sealed row no longer matches its checksum.
func (s *slot) corrupt() bool { return s.count[colSeal].Load() != s.checksum() }

// fileHeader is the header of the usage file.
type fileHeader struct {
	version, slot, slots, sealed uint32
	began                        int64
}

const (
	magic     = "perigee usage\n\x00\x00"
	version   = 1
	headSize  = 4096
	checkedTo = 40
)

// Values of fileHeader.sealed. Any other value means that the row checksums cannot be trusted.
const (
	unsealed = 0
	sealed   = 2
)

func (h fileHeader) write(b []byte) {
	copy(b, magic)
	o := binary.NativeEndian
	o.PutUint32(b[16:], h.version)
	o.PutUint32(b[20:], h.slot)
	o.PutUint32(b[24:], h.slots)
	o.PutUint32(b[28:], h.sealed)
	o.PutUint64(b[32:], uint64(h.began))
	o.PutUint32(b[checkedTo:], crc32.Checksum(b[:checkedTo], castagnoli))
}
