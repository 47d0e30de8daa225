// Package usage keeps persistent totals of the resources that functions use on this node.
//
// A Table has one row (usage record) for each combination of function, revision, region, caller and account. A History
// derives hourly usage from the table and also stores that of other nodes. The package does not measure usage, contact
// other nodes or apply prices. It starts no goroutines: the owner of a Table calls Sync periodically and Close at the
// end. A Table is safe for concurrent use.
//
// The rows live in a memory-mapped file, and an update is a few atomic additions. The kernel owns the pages, so a
// killed process loses nothing. A power failure loses the updates since the last Sync. On systems without mmap, Sync
// writes the file, and a killed process also loses those updates.
//
// During a process handover, both processes update the file. After Settle, the old process updates only existing rows,
// and the new one creates rows. The new process compacts and checksums rows only after Alone.
//
// The file has a fixed size and is fully allocated at creation, so a full disk causes an error then rather than a
// memory fault later. A table without a file counts in memory, and each Sync tries to create the file. The layout is:
//
//	0     "perigee usage\n\0\0"
//	16    version (uint32), row size (uint32), row count (uint32), 2 if the rows are sealed (uint32)
//	32    creation time (int64, Unix seconds)
//	40    CRC-32C of the preceding 40 bytes (uint32); zeros up to 4096
//	4096  rows of 512 bytes, so that none spans two disk sectors:
//	        0    1 if in use, otherwise 0 (uint32); written last
//	        4    CRC-32C of the key (uint32)
//	        8    key, 264 bytes: function, revision, region, caller, account, each length-prefixed (uint8)
//	        272  30 counters (uint64), see the col constants; unused ones are zero, except that the last
//	             is the seal, a CRC-32C of the key and the other counters
//
// Close seals each row by storing its checksum. The next Open drops and reports rows that no longer match. A killed
// process leaves unsealed rows, which are accepted without this check. A sealed flag of 1 is also ignored, because
// release 5b61081 set it even while its successor was still updating rows.
//
// Integers use the machine's byte order. The first row is the overflow row, for keys that have no row of their own (see
// Row.Other). The only format version is 1.
package usage

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
)

// Key identifies a usage record.
type Key struct {
	Function string             `json:"function"`
	Revision perigee.RevisionID `json:"revision"`          // empty in rows merged by Fold
	Region   perigee.Region     `json:"region"`            // where the function ran
	Caller   string             `json:"caller"`            // entry region, or "fn:" plus the calling function; empty for storage and merged rows
	Account  string             `json:"account,omitempty"` // billing account from the manifest, if any; empty in merged rows
}

// Counts holds resource usage counters. All except PeakPages are cumulative and wrap at 2^64, which for PageMicros
// equals 62 MiB for 585 years.
type Counts struct {
	Requests   uint64 `json:"requests"`     // requests passed to a guest, excluding rejected ones
	Errors     uint64 `json:"errors"`       // failures caused by the guest: crashes, exceeded limits, invalid responses
	Cut        uint64 `json:"cut"`          // requests aborted by the client or by a node failure
	Fuel       uint64 `json:"fuel"`         // roughly one unit per instruction
	Wall       uint64 `json:"wall_ns"`      // nanoseconds from obtaining an instance to the end of the response
	Guest      uint64 `json:"guest_ns"`     // nanoseconds in the guest's own code
	PageMicros uint64 `json:"page_us"`      // 64 KiB memory pages multiplied by wall time in microseconds
	PeakPages  uint64 `json:"peak_pages"`   // the most memory pages used by one request
	BytesIn    uint64 `json:"bytes_in"`     // request body bytes read
	BytesOut   uint64 `json:"bytes_out"`    // response body bytes
	Fresh      uint64 `json:"starts_fresh"` // instances that ran their start functions
	Image      uint64 `json:"starts_image"` // instances created from a memory snapshot
	Reset      uint64 `json:"starts_reset"` // instances that were reset and reused
	Cold       uint64 `json:"starts_cold"`  // cold starts; each is also counted in Fresh, Image or Reset
	Stored     uint64 `json:"stored_kib_s"` // key-value storage in KiB-seconds
}

// Counter indexes, in file order.
const (
	colRequests = iota
	colErrors
	colAbortedRequests
	colFuel
	colWallTime
	colGuestTime
	colMemoryPageMicroseconds
	colPeakPages
	colBytesIn
	colBytesOut
	colFreshInstanceStarts
	colSnapshotStarts
	colReusedInstanceStarts
	colColdStarts
	colFirstUpdate // Unix seconds
	colLastUpdate  // Unix seconds
	colStoredKiBSeconds
	numColumns
)

// counterPointers returns pointers to c's counters in file order, with nil for the timestamp columns.
func (c *Counts) counterPointers() [numColumns]*uint64 {
	return [...]*uint64{
		&c.Requests, &c.Errors, &c.Cut, &c.Fuel, &c.Wall, &c.Guest, &c.PageMicros, &c.PeakPages,
		&c.BytesIn, &c.BytesOut, &c.Fresh, &c.Image, &c.Reset, &c.Cold, nil, nil, &c.Stored,
	}
}

// columnNames holds the CSV column names for hourly files. The timestamp columns have no name.
var columnNames = [numColumns]string{
	"requests", "errors", "cut", "fuel", "wall_ns", "guest_ns", "page_us", "peak_pages",
	"bytes_in", "bytes_out", "starts_fresh", "starts_image", "starts_reset", "starts_cold", "", "", "stored_kib_s",
}

// Plus adds o to c, keeping the larger PeakPages.
func (c *Counts) Plus(o *Counts) {
	peak, from := max(c.PeakPages, o.PeakPages), o.counterPointers()
	for i, n := range c.counterPointers() {
		if n != nil {
			*n += *from[i]
		}
	}
	c.PeakPages = peak
}

// Row is one usage record. Its counters are not read atomically as a group, so a row read during an Add may include
// only part of that request.
type Row struct {
	Key
	Counts
	First time.Time `json:"first"` // time of the first update, in whole seconds
	Last  time.Time `json:"last"`
	Other bool      `json:"other,omitempty"` // marks the overflow row, used when the table is full; Key is zero
}

// Table is a set of usage counters backed by a memory-mapped file.
type Table struct {
	path            string
	configuredSlots int // configured number of slots
	createdAt       time.Time

	mu                  sync.RWMutex // guards the fields below; counter updates hold the read lock
	storage             tableStorage
	rows                map[Key]*slot
	nextFreeSlot        int // index of the next free slot
	slotCount           int
	closed              bool
	handedToNextProcess bool // another process has taken over creating rows
	ownsFileExclusively bool // no other process updates the rows, so they may be compacted and sealed
	inMemoryOnly        bool // there is no file yet

	dirty atomic.Bool // modified since the last Sync

	currentHour atomic.Int64   // start of the current hour in Unix seconds; 0 disables hourly snapshots
	snapshots   []hourSnapshot // end-of-hour snapshots not yet taken by History; guarded by mu

	diskMu sync.Mutex // serializes Sync, Fold and Close, keeping the mapping stable; acquired before mu
}

// Add adds c to the row for k, creating the row if necessary. If the table is full, it uses the overflow row. After
// Close it does nothing.
func (t *Table) Add(k Key, c *Counts, now time.Time) {
	if h := t.currentHour.Load(); h != 0 && outsideHour(h, now) {
		t.rotateHour(now, false)
	}
	t.mu.RLock()
	s, ok := t.rows[k]
	if ok {
		s.add(c, now.Unix())
		t.dirty.Store(true)
	}
	t.mu.RUnlock()
	if ok {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.findOrAllocateSlot(k).add(c, now.Unix())
		t.dirty.Store(true)
	}
}

// findOrAllocateSlot finds or allocates the slot for k, falling back to the overflow row. The caller must hold t.mu.
func (t *Table) findOrAllocateSlot(k Key) *slot {
	if s, ok := t.rows[k]; ok {
		return s
	}
	if t.handedToNextProcess || t.nextFreeSlot == t.slotCount {
		return t.rows[Key{}]
	}
	s := slotAt(t.storage.data(), t.nextFreeSlot)
	if !s.assignKey(k) {
		return t.rows[Key{}]
	}
	t.rows[k] = s
	t.nextFreeSlot++
	return s
}

// Settle prepares the file for a successor process to open. From then on, this process updates only existing rows and
// counts new keys in the overflow row.
func (t *Table) Settle() {
	t.diskMu.Lock()
	defer t.diskMu.Unlock()
	_ = t.syncLocked() // creates the file if it is missing; Close reports a failure
	t.mu.Lock()
	defer t.mu.Unlock()
	t.handedToNextProcess, t.ownsFileExclusively = true, false
	t.currentHour.Store(0)
}

// Alone tells the table that the previous process, which shared the file, has exited.
func (t *Table) Alone() {
	t.diskMu.Lock()
	defer t.diskMu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || t.handedToNextProcess || t.ownsFileExclusively {
		return
	}
	t.ownsFileExclusively = true
	t.dirty.Store(true)
}

// Rows returns all rows in unspecified order. It omits the overflow row if that is empty.
func (t *Table) Rows() []Row {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.rowsLocked()
}

func (t *Table) rowsLocked() []Row {
	out := make([]Row, 0, len(t.rows))
	for k, s := range t.rows {
		if r := s.row(k); k != (Key{}) || r.First.Unix() != 0 {
			out = append(out, r)
		}
	}
	return out
}

// Began returns the table's creation time.
func (t *Table) Began() time.Time { return t.createdAt }

// Sync flushes updates to disk. Add does not wait for the flush.
func (t *Table) Sync() error {
	t.diskMu.Lock()
	defer t.diskMu.Unlock()
	return t.syncLocked()
}

func (t *Table) syncLocked() error {
	if t.closed || !t.dirty.Swap(false) {
		return nil
	}
	sync := t.storage.sync
	if t.inMemoryOnly {
		sync = t.moveToFile
	}
	if err := sync(); err != nil {
		t.dirty.Store(true)
		return fmt.Errorf("save usage: %w", err)
	}
	return nil
}

// Close syncs and closes the file. It also stores row checksums, unless another process shares the file.
func (t *Table) Close() error {
	t.diskMu.Lock()
	defer t.diskMu.Unlock()
	err := t.syncLocked()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return err
	}
	t.closed = true
	if t.ownsFileExclusively && !t.inMemoryOnly {
		err = errors.Join(err, t.writeRowChecksums())
	}
	t.rows = nil
	return errors.Join(err, t.storage.close())
}

// writeRowChecksums writes and syncs the row checksums before marking the header as sealed.
func (t *Table) writeRowChecksums() error {
	for _, s := range t.rows {
		s.storeChecksum()
	}
	if err := t.storage.sync(); err != nil {
		return err
	}
	t.writeHeader(rowChecksumsValid)
	return t.storage.sync()
}

func (t *Table) writeHeader(seals uint32) {
	fileHeader{fileVersion, slotSize, uint32(t.slotCount), seals, t.createdAt.Unix()}.write(t.storage.data())
}
