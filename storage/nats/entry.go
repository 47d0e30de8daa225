package nats

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// The first byte of a message gives its format, which distinguishes values from tombstones.
const (
	formatValue        = 1
	formatTombstone    = 2
	flagSkipChangeFeed = 0x80 // may be combined with either format
)

// encode returns an entry as a message: format byte, uvarint number, uvarint seq, uvarint time in Unix milliseconds,
// uvarint length and media type, value. Seq and time are 0 if the local server assigns them.
func encode(e *store.Entry) []byte {
	b := make([]byte, 0, 40+len(e.Type)+len(e.Value))
	if e.Removed {
		b = append(b, formatTombstone)
	} else {
		b = append(b, formatValue)
	}
	if e.Quiet {
		b[0] |= flagSkipChangeFeed
	}
	b = binary.AppendUvarint(b, e.Version.Number)
	b = binary.AppendUvarint(b, e.Version.Seq)
	at := uint64(0)
	if !e.Time.IsZero() {
		at = uint64(e.Time.UnixMilli())
	}
	b = binary.AppendUvarint(b, at)
	b = binary.AppendUvarint(b, uint64(len(e.Type)))
	b = append(b, e.Type...)
	return append(b, e.Value...)
}

var errCorrupt = errors.New("the stored entry is corrupt")

// decode parses a message that the server stored with the given sequence number and time.
func decode(key string, b []byte, seq uint64, stored time.Time) (*store.Entry, error) {
	if len(b) == 0 || (b[0]&^flagSkipChangeFeed != formatValue && b[0]&^flagSkipChangeFeed != formatTombstone) {
		return nil, fmt.Errorf("read %.80q: %w", key, errCorrupt)
	}
	e := &store.Entry{
		Key:      key,
		Removed:  b[0]&^flagSkipChangeFeed == formatTombstone,
		Quiet:    b[0]&flagSkipChangeFeed != 0,
		Position: seq,
	}
	var fields [4]uint64
	b = b[1:]
	for i := range fields {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			return nil, fmt.Errorf("read %.80q: %w", key, errCorrupt)
		}
		fields[i], b = v, b[n:]
	}
	if fields[3] > uint64(len(b)) {
		return nil, fmt.Errorf("read %.80q: %w", key, errCorrupt)
	}
	e.Version, e.Time = store.Version{Number: fields[0], Seq: fields[1]}, time.UnixMilli(int64(fields[2])).UTC()
	if e.Version.Seq == 0 {
		e.Version.Seq = seq
	}
	if fields[2] == 0 {
		e.Time = stored.UTC().Truncate(time.Millisecond)
	}
	e.Type, e.Value = string(b[:fields[3]]), b[fields[3]:]
	e.Size = len(e.Value)
	return e, nil
}
