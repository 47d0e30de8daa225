package nats

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/minio/highwayhash"
)

// The server stores a stream in numbered files of a few megabytes, called blocks. A block is a sequence of records,
// with integers in little-endian order:
//
//	length     4 bytes, the size of the whole record; the highest bit is set if the record has a header
//	sequence   8 bytes; if one of the two highest bits is set, the record marks this sequence number as deleted
//	time       8 bytes, in Unix nanoseconds
//	subject    2 bytes of length, and the text
//	header     4 bytes of length, and the text
//	message
//	checksum   8 bytes: HighwayHash of everything except the lengths
//
// TestBitFlipLosesOnlyOneEntry checks this format against the server version in go.mod.
const (
	recordHeaderSize    = 22
	recordChecksumSize  = 8
	lengthHasHeaderBit  = 1 << 31
	sequenceDeletedBits = 3 << 62
)

// block is a parsed block file.
type block struct {
	records            []record // records with a valid checksum
	firstCorruptOffset int      // offset of the first byte outside any valid record; -1 if there is none
	corruptBytes       int      // number of bytes outside any valid record
	size               int
}

// record is a stored message. Its slices point into the block's data.
type record struct {
	raw, subject, message []byte
}

func (r record) sequence() uint64 { return binary.LittleEndian.Uint64(r.raw[4:]) }
func (r record) time() time.Time  { return time.Unix(0, int64(binary.LittleEndian.Uint64(r.raw[12:]))) }

// parseBlock returns the valid records of a stream's block, including those that follow corrupt data.
func parseBlock(stream string, number int, data []byte) block {
	b, sum, prefix := block{firstCorruptOffset: -1, size: len(data)}, newChecksum(stream+"-"+strconv.Itoa(number)), []byte(stream+".")
	for at := 0; at < len(data); {
		if r, ok := parseRecord(data[at:], prefix, sum); ok {
			b.records = append(b.records, r)
			at += len(r.raw)
			continue
		}
		if b.corruptBytes == 0 {
			b.firstCorruptOffset = at
		}
		at, b.corruptBytes = at+1, b.corruptBytes+1
	}
	return b
}

// parseRecord parses the record at the start of data, if there is a valid one. Its subject must start with prefix.
func parseRecord(data, prefix []byte, sum hash.Hash64) (r record, ok bool) {
	if len(data) < recordHeaderSize+recordChecksumSize {
		return r, false
	}
	first, subject := binary.LittleEndian.Uint32(data), int(binary.LittleEndian.Uint16(data[20:]))
	size := int(first &^ lengthHasHeaderBit)
	if size > len(data) || size < recordHeaderSize+subject+recordChecksumSize {
		return r, false
	}
	rest := data[recordHeaderSize+subject : size-recordChecksumSize]
	r = record{raw: data[:size], subject: data[recordHeaderSize:][:subject], message: rest}
	if first&lengthHasHeaderBit != 0 {
		if len(rest) < 4 || !bytes.HasPrefix(rest[4:], []byte("NATS/")) {
			return r, false
		}
		header := int(binary.LittleEndian.Uint32(rest))
		rest = rest[4:]
		if _, r.message, _ = bytes.Cut(rest, []byte("\r\n\r\n")); header != len(rest)-len(r.message) {
			return r, false
		}
	}
	if size > recordHeaderSize+recordChecksumSize && !r.hasValidSubject(prefix) {
		return r, false
	}
	sum.Reset()
	sum.Write(data[4:20])
	sum.Write(r.subject)
	sum.Write(rest)
	return r, sum.Sum64() == binary.LittleEndian.Uint64(data[size-recordChecksumSize:])
}

// hasValidSubject reports whether the subject belongs to the stream and ends exactly where an entry begins. This check
// is needed because the checksum does not cover the subject's length.
func (r record) hasValidSubject(prefix []byte) bool {
	control := func(c byte) bool { return c&^flagSkipChangeFeed < ' ' } // true for every format byte, and for no byte of a subject
	entryFollows := len(r.message) > 0 && control(r.message[0])
	return bytes.HasPrefix(r.subject, prefix) && !slices.ContainsFunc(r.subject, control) && entryFollows
}

// newChecksum returns the keyed hash that the server uses for the named file.
func newChecksum(name string) hash.Hash64 {
	key := sha256.Sum256([]byte(name))
	sum, _ := highwayhash.New64(key[:]) // the key has the right size
	return sum
}

// blockNumbers returns the numbers of the bucket's blocks, newest first.
func (b *Bucket) blockNumbers() (numbers []int, err error) {
	files, err := os.ReadDir(b.dir.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, f := range files {
		if n, err := strconv.Atoi(strings.TrimSuffix(f.Name(), ".blk")); err == nil {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	slices.Reverse(numbers)
	return numbers, nil
}

func (b *Bucket) blockPath(number int) string {
	return filepath.Join(b.dir.path, strconv.Itoa(number)+".blk")
}

// readBlock reads a block into buf. A block that the server has deleted in the meantime is returned as empty.
func (b *Bucket) readBlock(number int, buf *bytes.Buffer) (block, error) {
	buf.Reset()
	f, err := os.Open(b.blockPath(number))
	if err == nil {
		defer f.Close()
		_, err = buf.ReadFrom(f)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return block{}, err
	}
	return parseBlock(b.id, number, buf.Bytes()), nil
}
