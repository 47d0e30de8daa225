package gossip

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"path/filepath"
	"syscall"

	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/internal/vfs"
)

const (
	logName    = "state.log"
	badName    = "state.log.bad" // corrupt bytes, saved for inspection
	logMagic   = "PGLOG\x00\x00\x01"
	entryHead  = 8       // length and checksum
	maxBadFile = 1 << 20 // size limit of the badName file
	maxLogFile = 1 << 40 // sanity check only; Config.MaxState is the real limit
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// log stores signed records in two files: a snapshot that is replaced atomically, and an append-only log of later
// records. A successful append survives any crash. A log is not safe for concurrent use; disk.commitMu guards it.
type log struct {
	fs   vfs.FS
	dir  string
	key  []byte // MAC key for the snapshot
	kept func() (verified, others [][]byte)
	// packed, if set, returns the verified records split into archived logins (nil if there are none) and the rest.
	packed func() (logins *loginTable, rest [][]byte)

	long    int64 // compaction threshold in bytes; see compactMinBytes
	snap    int64 // size of the snapshot
	base    int64 // size of the log after the last compaction
	size    int64 // size of the intact, fsynced part of the log
	garbage int64 // bytes of garbage-collected records in both files
	wait    int64 // raised compaction threshold after a failed compaction
	// dirty is set when the files may differ from the acknowledged data. The next append then rewrites both files.
	dirty bool
	quick bool // the snapshot has a packed copy
}

// logContents is the result of openLog: the records with valid checksums, and any corruption.
type logContents struct {
	logins  *loginTable // archived logins, already verified
	sealed  [][]byte    // records from an authenticated snapshot, already verified
	records [][]byte    // records that the caller must verify
	damage
}

// damage describes corruption found in the files.
type damage struct {
	Skipped    int   // number of corrupt ranges between valid entries
	Bytes      int64 // total size of those ranges
	Torn       int64 // bytes after the last valid entry, typically from a crash during a write
	Unsealed   bool  // the snapshot's MAC is invalid
	Quarantine error // error from saving the corrupt bytes to state.log.bad
}

func (d damage) any() bool { return d.Skipped > 0 || d.Torn > 0 || d.Unsealed }

func (d damage) plus(o damage) damage {
	return damage{d.Skipped + o.Skipped, d.Bytes + o.Bytes, d.Torn + o.Torn, d.Unsealed || o.Unsealed, cmp.Or(d.Quarantine, o.Quarantine)}
}

// openLog reads the snapshot and log in dir, creating the directory if necessary. key is the node's MAC key. kept may
// be called during any append and must return all records to preserve, split into verified and unverified. Appended
// records must already be verified.
func openLog(fsys vfs.FS, dir string, key []byte, kept func() (verified, others [][]byte)) (*log, logContents, error) {
	l := &log{fs: fsys, dir: dir, key: key, kept: kept, long: compactMinBytes}
	if err := fsys.MkdirAll(dir); err != nil {
		return nil, logContents{}, fmt.Errorf("make state directory: %w", err)
	}
	f, badSnap, err := l.readSnapshot()
	if err != nil {
		return nil, logContents{}, err
	}
	b, err := readSkippingBadBlocks(fsys, l.path())
	if err != nil && !vfs.NotExist(err) {
		return nil, logContents{}, fmt.Errorf("read state log: %w", err)
	}
	records, badLog, d := scanLog(b)
	f.records, f.damage = append(f.records, records...), f.damage.plus(d)
	l.size, l.base, l.dirty = int64(len(b)), int64(len(logMagic)), err != nil || l.snap == 0 || f.damage.any()
	if bad := append(badSnap, badLog...); len(bad) > 0 {
		f.Quarantine = l.quarantine(bad)
	}
	return l, f, nil
}

func (l *log) path() string { return filepath.Join(l.dir, logName) }

// readBlock is the block size for reading a file that has unreadable sectors.
const readBlock = 4096

// readSkippingBadBlocks reads a file and fills unreadable blocks with zeros, which never parse as an entry.
func readSkippingBadBlocks(fsys vfs.FS, name string) ([]byte, error) {
	b, err := vfs.ReadFile(fsys, name, maxLogFile)
	if !errors.Is(err, syscall.EIO) {
		return b, err
	}
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	b = make([]byte, info.Size())
	for at := 0; at < len(b); at += readBlock {
		block := b[at:min(at+readBlock, len(b))]
		if n, err := f.ReadAt(block, int64(at)); err != nil {
			clear(block[n:])
		}
	}
	return b, nil
}

// scanLog splits a log into entries. It skips corrupt bytes up to the next valid entry and returns them in bad.
func scanLog(b []byte) (records [][]byte, bad []byte, d damage) {
	if bytes.HasPrefix(b, []byte(logMagic)) {
		return scan(b[len(logMagic):])
	}
	records, bad, d = scan(b)
	if len(b) > 0 && d.Skipped == 0 && d.Torn == 0 {
		d.Skipped = 1 // only the magic number is missing
	}
	return records, bad, d
}

func scan(b []byte) (records [][]byte, bad []byte, d damage) {
	at, gap := 0, 0 // gap is the start of the current corrupt range
	for at < len(b) {
		rec := entryAt(b[at:])
		if rec == nil {
			at++
			continue
		}
		if gap < at {
			bad = append(bad, b[gap:at]...)
			d.Skipped++
			d.Bytes += int64(at - gap)
		}
		records = append(records, rec)
		at += entryHead + len(rec)
		gap = at
	}
	if gap < len(b) {
		bad = append(bad, b[gap:]...)
		d.Torn = int64(len(b) - gap)
	}
	return records, bad, d
}

// entryAt returns the record of the entry at the start of b, or nil. The checksum also covers the length. Every record
// starts with 0x89 (a CBOR array of nine), and testing that first avoids most checksums while scanning corrupt data.
func entryAt(b []byte) []byte {
	if len(b) <= entryHead || b[entryHead] != 0x89 {
		return nil
	}
	n := int64(binary.BigEndian.Uint32(b))
	if n == 0 || n > record.MaxSize || n > int64(len(b)-entryHead) {
		return nil
	}
	rec := b[entryHead : entryHead+n : entryHead+n]
	if checksum(b[:4], rec) != binary.BigEndian.Uint32(b[4:]) {
		return nil
	}
	return rec
}

func checksum(length, rec []byte) uint32 {
	return crc32.Update(crc32.Checksum(length, castagnoli), castagnoli, rec)
}

func appendEntry(b, rec []byte) []byte {
	var head [entryHead]byte
	binary.BigEndian.PutUint32(head[:4], uint32(len(rec)))
	binary.BigEndian.PutUint32(head[4:], checksum(head[:4], rec))
	return append(append(b, head[:]...), rec...)
}

// append adds all records or none, and returns once they are on disk. After an error the log is unchanged and a later
// append may succeed, for example when disk space has been freed.
func (l *log) append(records [][]byte) error {
	if l.dirty {
		return l.compact(records)
	}
	var b []byte
	for _, rec := range records {
		b = appendEntry(b, rec)
	}
	if err := l.write(b); err != nil {
		return fmt.Errorf("append to state log: %w", err)
	}
	l.size += int64(len(b))
	return nil
}

// write appends b and fsyncs the file. After a failure, only previously synced data can be trusted, so the rest is
// truncated. If that fails too, the next append rewrites the file.
func (l *log) write(b []byte) error {
	f, err := l.fs.Append(l.path())
	if err != nil {
		l.dirty = true
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		l.dirty = f.Truncate(l.size) != nil || f.Sync() != nil
	}
	if cerr := f.Close(); err == nil && cerr != nil {
		l.dirty = true
		err = cerr
	}
	return err
}

// repair rewrites damaged files without waiting for the next append.
func (l *log) repair() error {
	if !l.dirty {
		return nil
	}
	return l.append(nil)
}

// quarantine saves corrupt bytes for inspection.
func (l *log) quarantine(bad []byte) error {
	name := filepath.Join(l.dir, badName)
	old, err := vfs.ReadFile(l.fs, name, math.MaxInt32)
	if err != nil && !vfs.NotExist(err) {
		return fmt.Errorf("read %s: %w", name, err)
	}
	all := append(old, bad...)
	if err := vfs.Replace(l.fs, name, all[max(0, len(all)-maxBadFile):]); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}
