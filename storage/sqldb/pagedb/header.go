package pagedb

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/perigee-edge/perigee/storage/store"
)

// The fields of SQLite's file header, by offset. See https://sqlite.org/fileformat.html.
const (
	magic = "SQLite format 3\x00"

	offsetPageSize      = 16
	offsetWriteVersion  = 18 // 1 for a rollback journal, 2 for a write-ahead log
	offsetReadVersion   = 19
	offsetChangeCounter = 24
	offsetPageCount     = 28
	offsetFreePages     = 36
	offsetSchemaCookie  = 40
	offsetValidFor      = 92 // the page count is valid if this equals the change counter
	headerBytes         = 100
)

func field(page []byte, offset int) uint32 { return binary.BigEndian.Uint32(page[offset:]) }

func setField(page []byte, offset int, value uint32) {
	binary.BigEndian.PutUint32(page[offset:], value)
}

// checkHeader returns an error unless connections can open a database that starts with this page.
func checkHeader(page []byte) error {
	switch {
	case !bytes.HasPrefix(page, []byte(magic)):
		return fmt.Errorf("%w: the file is not a SQLite database", ErrInvalid)
	case binary.BigEndian.Uint16(page[offsetPageSize:]) != PageSize:
		return fmt.Errorf("%w: the only supported page size is %d", ErrInvalid, PageSize)
	case page[offsetWriteVersion] != 1 || page[offsetReadVersion] != 1:
		return fmt.Errorf("%w: a replicated database cannot use journal_mode = WAL", ErrInvalid)
	}
	return nil
}

// shiftCounters adds a number to the counters by which a connection validates its caches of pages and of the schema.
//
// The stored counters can repeat with other contents after a lost batch, a promotion or the restore of a backup. A
// connection would then go on reading the lost write. Each history therefore shows the counters with another shift, which
// makes SQLite drop its caches. That also works for a connection inside a guest, which the node cannot close.
func shiftCounters(page []byte, shift uint32) {
	for _, offset := range []int{offsetChangeCounter, offsetSchemaCookie, offsetValidFor} {
		setField(page, offset, field(page, offset)+shift)
	}
}

// TranslateHeader changes page 0 of a database with contents from the form in which one history shows it to that of another.
func TranslateHeader(page []byte, from, to uint64) { shiftCounters(page, uint32(to)-uint32(from)) }

// historyOf returns the result of File.History. d is nil for a copy.
func historyOf(d *database, number uint64, stored *store.Database) uint64 {
	var parts [24]byte
	if d != nil {
		binary.BigEndian.PutUint64(parts[:], d.token)
	}
	binary.BigEndian.PutUint64(parts[8:], number)
	binary.BigEndian.PutUint64(parts[16:], uint64(stored.Created.UnixMilli()))
	sum := sha256.Sum256(parts[:])
	return binary.BigEndian.Uint64(sum[:])
}

// raiseCounters makes the header of replaced contents follow the previous header.
func raiseCounters(page, previous []byte, pages uint32) {
	setField(page, offsetChangeCounter, field(previous, offsetChangeCounter)+1)
	setField(page, offsetValidFor, field(previous, offsetChangeCounter)+1)
	setField(page, offsetSchemaCookie, field(previous, offsetSchemaCookie)+1)
	setField(page, offsetPageCount, pages)
}

// emptyDatabase returns the only page of a database without tables.
func emptyDatabase() []byte {
	page := make([]byte, PageSize)
	copy(page, magic+"\x10\x00\x01\x01\x00\x40\x20\x20")     // the page size, the versions and the fixed payload fractions
	copy(page[headerBytes:], "\x0d\x00\x00\x00\x00\x10\x00") // a leaf of a table, whose cells would start at its end
	return page
}

// ChangeCounter returns the field of page 0 that SQLite raises with each commit.
func ChangeCounter(header []byte) uint32 { return field(header, offsetChangeCounter) }
