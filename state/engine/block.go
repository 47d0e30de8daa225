package engine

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

// The server keeps a stream in numbered files of a few megabytes, its blocks. Each is a row of records, with integers in
// little-endian order:
//
//	length     4 bytes, of the whole record; the highest bit says that it has a header
//	place      8 bytes; with one of the two highest bits, the record says that this place was deleted
//	time       8 bytes, in Unix nanoseconds
//	subject    2 bytes of length, and the text
//	header     4 bytes of length, and the text
//	message
//	checksum   8 bytes: HighwayHash of all but the lengths
//
// TestFlips holds this against the server that go.mod names.
const (
	recordHead = 22
	recordSum  = 8
	hasHeader  = 1 << 31
	deleted    = 3 << 62
)

// block is one such file, as it was read.
type block struct {
	records []record // those whose checksum is right
	damage  int      // where the first byte is that belongs to none; -1 = there is no such byte
	lost    int      // how many there are
	size    int
}

// record is a message on the disk. Its slices are parts of what was read.
type record struct {
	raw, subject, message []byte
}

func (r record) place() uint64   { return binary.LittleEndian.Uint64(r.raw[4:]) }
func (r record) time() time.Time { return time.Unix(0, int64(binary.LittleEndian.Uint64(r.raw[12:]))) }

// parseBlock finds the records of a stream's block, also those that come after damage.
func parseBlock(stream string, number int, data []byte) block {
	b, sum, prefix := block{damage: -1, size: len(data)}, checksum(stream+"-"+strconv.Itoa(number)), []byte(stream+".")
	for at := 0; at < len(data); {
		if r, ok := parseRecord(data[at:], prefix, sum); ok {
			b.records = append(b.records, r)
			at += len(r.raw)
			continue
		}
		if b.lost == 0 {
			b.damage = at
		}
		at, b.lost = at+1, b.lost+1
	}
	return b
}

// parseRecord reads the record with which data begins, if there is one. Subjects have the prefix.
func parseRecord(data, prefix []byte, sum hash.Hash64) (r record, ok bool) {
	if len(data) < recordHead+recordSum {
		return r, false
	}
	first, subject := binary.LittleEndian.Uint32(data), int(binary.LittleEndian.Uint16(data[20:]))
	size := int(first &^ hasHeader)
	if size > len(data) || size < recordHead+subject+recordSum {
		return r, false
	}
	rest := data[recordHead+subject : size-recordSum]
	r = record{raw: data[:size], subject: data[recordHead:][:subject], message: rest}
	if first&hasHeader != 0 {
		if len(rest) < 4 || !bytes.HasPrefix(rest[4:], []byte("NATS/")) {
			return r, false
		}
		header := int(binary.LittleEndian.Uint32(rest))
		rest = rest[4:]
		if _, r.message, _ = bytes.Cut(rest, []byte("\r\n\r\n")); header != len(rest)-len(r.message) {
			return r, false
		}
	}
	if size > recordHead+recordSum && !r.plausible(prefix) {
		return r, false
	}
	sum.Reset()
	sum.Write(data[4:20])
	sum.Write(r.subject)
	sum.Write(rest)
	return r, sum.Sum64() == binary.LittleEndian.Uint64(data[size-recordSum:])
}

// plausible reports whether the subject is one of the stream's, and ends where an entry begins: the checksum does not
// cover its length.
func (r record) plausible(prefix []byte) bool {
	control := func(c byte) bool { return c&^flagQuiet < ' ' } // as the byte of each format is, and none of a subject
	return bytes.HasPrefix(r.subject, prefix) && !slices.ContainsFunc(r.subject, control) && len(r.message) > 0 && control(r.message[0])
}

// checksum returns the hash that the server uses for the file with a name.
func checksum(name string) hash.Hash64 {
	key := sha256.Sum256([]byte(name))
	sum, _ := highwayhash.New64(key[:]) // the key has the right size
	return sum
}

// blocks returns the numbers of the bucket's blocks, the latest first.
func (b *Bucket) blocks() (numbers []int, err error) {
	files, err := os.ReadDir(b.folder.path)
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
	return filepath.Join(b.folder.path, strconv.Itoa(number)+".blk")
}

// readBlock reads a block into a buffer. One that the server has deleted meanwhile is empty.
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
