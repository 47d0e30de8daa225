package store

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Entry is one write to a key.
type Entry struct {
	Key      string
	Version  Version
	Time     time.Time
	Type     string // media type of the value
	Removed  bool   // the entry is a tombstone
	Quiet    bool   // the write fires no trigger
	Value    []byte // nil if the read did not ask for values
	Size     int    // length of the value
	Position uint64 // in the bucket's write order
}

// Version distinguishes the writes to a key. See Settings.Number.
type Version struct {
	_           struct{} `cbor:",toarray"`
	Number, Seq uint64
}

// Before reports whether v is an earlier write than other.
func (v Version) Before(other Version) bool {
	return v.Number < other.Number || (v.Number == other.Number && v.Seq < other.Seq)
}

// ETag returns the version as an HTTP entity tag.
func (v Version) ETag() string { return fmt.Sprintf(`"%d-%d"`, v.Number, v.Seq) }

// ExpiresParameter in a value's media type gives the Unix time at which the value expires. The media type is exported
// and backed up with the value, so expiry needs no field of its own in those formats.
const ExpiresParameter = "; perigee-expires="

// Expiry returns the expiry time in a media type, if it has one.
func Expiry(mediaType string) (at time.Time, ok bool) {
	_, value, ok := strings.Cut(mediaType, ExpiresParameter)
	if !ok {
		return at, false
	}
	value, _, _ = strings.Cut(value, ";")
	seconds, err := strconv.ParseUint(value, 10, 32)
	return time.Unix(int64(seconds), 0), err == nil
}

// HasValue reports whether e is a value that has not expired. e may be nil.
func (e *Entry) HasValue(l Limits, now time.Time) bool {
	if e == nil || e.Removed {
		return false
	}
	if l.Age > 0 && now.Sub(e.Time) > l.Age {
		return false
	}

	at, expires := Expiry(e.Type)
	return !expires || now.Before(at)
}

// entryOverhead approximates the bytes that an entry takes beyond its key, type and value.
const entryOverhead = 32

// Cost returns how much an entry counts towards its bucket's size. Tombstones are free, so a delete always fits.
func (e *Entry) Cost() int64 {
	if e.Removed {
		return 0
	}
	return int64(entryOverhead + len(e.Key) + len(e.Type) + e.Size)
}

// Bits of the flags column.
const (
	flagRemoved    = 1
	flagQuiet      = 2
	flagSuperseded = 4 // the key has a later entry
	flagKeyDeleted = 8 // a later entry is a tombstone, so this one may be evicted from a full bucket
)
