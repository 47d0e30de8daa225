package traffic

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// files saves the history in a directory, with one file for each hour and process: "<hour>-<writer>.v1", where the hour
// counts from the Unix epoch. During an upgrade, both processes serve requests and therefore need separate files.
//
// A file is a sequence of records, each with a length prefix and followed by its CRC-32. A record is a minute, as a
// varint, and the data of a block. Files are not synced: after a power failure, the damaged end of a file is ignored.
//
// It is not safe for concurrent use.
type files struct {
	dir    string
	writer string         // identifies the files that this process appends to
	loaded map[string]int // bytes of each file that are already in memory; -1 = all, because this process wrote them
}

const fileSuffix = ".v1"

func newFiles(dir string) *files {
	return &files{dir: dir, writer: newWriterID(), loaded: map[string]int{}}
}

func newWriterID() string { return strings.ToLower(rand.Text()[:8]) }

// save appends a block to the file of its hour.
func (f *files) save(b block) error {
	record := append(binary.AppendUvarint(nil, uint64(b.minute)), b.data...)
	framed := appendRecord(nil, record)
	name := fmt.Sprintf("%d-%s%s", b.minute/60, f.writer, fileSuffix)
	if err := os.Mkdir(f.dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	file, err := os.OpenFile(filepath.Join(f.dir, name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	f.loaded[name] = -1
	n, err := file.Write(framed)
	if err != nil && n > 0 {
		f.writer = newWriterID() // nothing can be read after a partial record
	}
	return errors.Join(err, file.Close())
}

// list returns the hour of each file.
func (f *files) list() (map[string]int64, error) {
	entries, err := os.ReadDir(f.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	hours := map[string]int64{}
	for _, e := range entries {
		number, _, _ := strings.Cut(e.Name(), "-")
		if hour, err := strconv.ParseInt(number, 10, 64); err == nil && strings.HasSuffix(e.Name(), fileSuffix) {
			hours[e.Name()] = hour
		}
	}
	return hours, err
}

// load passes the blocks that other processes have written since the last call to add, one file at a time.
func (f *files) load(add func([]block)) error {
	hours, err := f.list()
	for name := range hours {
		offset := f.loaded[name]
		if offset < 0 {
			continue
		}
		content, readErr := os.ReadFile(filepath.Join(f.dir, name))
		err = errors.Join(err, readErr)
		if len(content) > offset {
			blocks, size := decodeRecords(content[offset:])
			f.loaded[name] += size
			add(blocks)
		}
	}
	return err
}

func appendRecord(b, record []byte) []byte {
	return binary.BigEndian.AppendUint32(appendBytes(b, record), crc32.ChecksumIEEE(record))
}

// record reads what appendRecord has written. It returns nil for an incomplete or damaged record.
func (d *decoder) record() []byte {
	record := d.bytes()
	if len(d.rest) < crc32.Size || binary.BigEndian.Uint32(d.rest) != crc32.ChecksumIEEE(record) {
		return nil
	}
	d.rest = d.rest[crc32.Size:]
	return record
}

// decodeRecords returns the blocks up to the first incomplete or damaged record, and the bytes that they occupy.
func decodeRecords(content []byte) (blocks []block, size int) {
	for d := (decoder{rest: content}); ; {
		record := d.record()
		if len(record) == 0 {
			return blocks, size
		}
		fields := decoder{rest: record}
		minute := int64(fields.number())
		blocks, size = append(blocks, block{minute, append([]byte(nil), fields.rest...)}), len(content)-len(d.rest)
	}
}

// removeBefore removes the files that have no data from the given minute or later.
func (f *files) removeBefore(minute int64) error {
	hours, err := f.list()
	for name, hour := range hours {
		if hour >= minute/60 {
			continue
		}
		if failed := os.Remove(filepath.Join(f.dir, name)); failed != nil && !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
			continue
		}
		delete(f.loaded, name)
	}
	return err
}
