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
	"slices"
	"syscall"

	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

const (
	logFileName         = "state.log"
	corruptFileName     = "state.log.bad" // corrupt bytes, saved for inspection
	logMagic            = "PGLOG\x00\x00\x01"
	entryHeaderSize     = 8       // length and checksum
	maxCorruptFileBytes = 1 << 20 // size limit of the corruptFileName file
	maxLogFileBytes     = 1 << 40 // sanity check only; Config.MaxState is the real limit
)

var crc32cTable = crc32.MakeTable(crc32.Castagnoli)

// recordLog stores signed records in two files: a snapshot that is replaced atomically, and an append-only log of later
// records. A successful append survives any crash. A recordLog is not safe for concurrent use; diskWriter.commitMu
// guards it.
type recordLog struct {
	fs               vfs.FS
	dir              string
	macKey           []byte // MAC key for the snapshot
	recordsToPersist func() (verified, others [][]byte)
	// recordsForPackFile, if set, returns the verified records split into archived logins (nil if there are none) and the
	// rest.
	recordsForPackFile func() (logins *loginArchive, rest [][]byte)

	compactThreshold      int64 // compaction threshold in bytes; see compactMinBytes
	snapshotSize          int64
	sizeAfterCompaction   int64 // size of the log after the last compaction
	size                  int64 // size of the intact, fsynced part of the log
	garbageBytes          int64 // bytes of garbage-collected records in both files
	compactRetryThreshold int64 // raised compaction threshold after a failed compaction
	// needsRewrite is set when the files may differ from the acknowledged data. The next append then rewrites both
	// files.
	needsRewrite bool
	hasPackFile  bool // state.pack exists for the current snapshot
}

// logContents is the result of openLog: the records with valid checksums, and any corruption.
type logContents struct {
	archivedLogins    *loginArchive // archived logins, already verified
	verifiedRecords   [][]byte      // unverifiedRecords from an authenticated snapshot, already verified
	unverifiedRecords [][]byte      // records that the caller must verify
	corruption
}

// corruption describes corruption found in the files.
type corruption struct {
	SkippedRanges int   // number of corrupt byte ranges between valid entries
	SkippedBytes  int64 // total size of the corrupt byte ranges
	TornTailBytes int64 // bytes after the last valid entry, typically from a crash during a write
	InvalidMAC    bool  // the snapshot's MAC is invalid
	SaveErr       error // error from saving the corrupt bytes to state.log.bad
}

func (d corruption) found() bool { return d.SkippedRanges > 0 || d.TornTailBytes > 0 || d.InvalidMAC }

func (d corruption) merge(o corruption) corruption {
	return corruption{d.SkippedRanges + o.SkippedRanges, d.SkippedBytes + o.SkippedBytes, d.TornTailBytes + o.TornTailBytes, d.InvalidMAC || o.InvalidMAC, cmp.Or(d.SaveErr, o.SaveErr)}
}

// openLog reads the snapshot and log in dir, creating the directory if necessary. key is the node's MAC key. The
// callback kept may be called during any append and must return all records to preserve, split into verified and
// unverified. Appended records must already be verified.
func openLog(fsys vfs.FS, dir string, key []byte, kept func() (verified, others [][]byte)) (*recordLog, logContents, error) {
	l := &recordLog{fs: fsys, dir: dir, macKey: key, recordsToPersist: kept, compactThreshold: compactMinBytes}
	if err := fsys.MkdirAll(dir); err != nil {
		return nil, logContents{}, fmt.Errorf("create state directory: %w", err)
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
	f.unverifiedRecords, f.corruption = append(f.unverifiedRecords, records...), f.corruption.merge(d)
	l.size, l.sizeAfterCompaction, l.needsRewrite = int64(len(b)), int64(len(logMagic)), err != nil || l.snapshotSize == 0 || f.corruption.found()
	if bad := append(badSnap, badLog...); len(bad) > 0 {
		f.SaveErr = l.saveCorruptBytes(bad)
	}
	return l, f, nil
}

func (l *recordLog) path() string { return filepath.Join(l.dir, logFileName) }

// readBlockSize is the block size for reading a file that has unreadable sectors.
const readBlockSize = 4096

// readSkippingBadBlocks reads a file and fills unreadable blocks with zeros, which never parse as an entry.
func readSkippingBadBlocks(fsys vfs.FS, name string) ([]byte, error) {
	b, err := vfs.ReadFile(fsys, name, maxLogFileBytes)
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
	for at := 0; at < len(b); at += readBlockSize {
		block := b[at:min(at+readBlockSize, len(b))]
		if n, err := f.ReadAt(block, int64(at)); err != nil {
			clear(block[n:])
		}
	}
	return b, nil
}

// scanLog splits a log into entries. It skips corrupt bytes up to the next valid entry and returns them in bad.
func scanLog(b []byte) (records [][]byte, bad []byte, d corruption) {
	if bytes.HasPrefix(b, []byte(logMagic)) {
		return scanEntries(b[len(logMagic):])
	}
	records, bad, d = scanEntries(b)
	if len(b) > 0 && d.SkippedRanges == 0 && d.TornTailBytes == 0 {
		d.SkippedRanges = 1 // only the magic number is missing
	}
	return records, bad, d
}

func scanEntries(b []byte) (records [][]byte, bad []byte, d corruption) {
	at, gap := 0, 0 // gap is the start of the current corrupt range
	for at < len(b) {
		rec := parseLogEntry(b[at:])
		if rec == nil {
			at++
			continue
		}
		if gap < at {
			bad = append(bad, b[gap:at]...)
			d.SkippedRanges++
			d.SkippedBytes += int64(at - gap)
		}
		records = append(records, rec)
		at += entryHeaderSize + len(rec)
		gap = at
	}
	if gap < len(b) {
		bad = append(bad, b[gap:]...)
		d.TornTailBytes = int64(len(b) - gap)
	}
	return records, bad, d
}

// parseLogEntry returns the record of the entry at the start of b, or nil. The checksum also covers the length. Every
// record starts with 0x89 (a CBOR array of nine), and testing that first avoids most checksums while scanning corrupt
// data.
func parseLogEntry(b []byte) []byte {
	if len(b) <= entryHeaderSize || b[entryHeaderSize] != 0x89 {
		return nil
	}
	n := int64(binary.BigEndian.Uint32(b))
	if n == 0 || n > record.MaxSize || n > int64(len(b)-entryHeaderSize) {
		return nil
	}
	rec := b[entryHeaderSize : entryHeaderSize+n : entryHeaderSize+n]
	if entryChecksum(b[:4], rec) != binary.BigEndian.Uint32(b[4:]) {
		return nil
	}
	return rec
}

func entryChecksum(length, rec []byte) uint32 {
	return crc32.Update(crc32.Checksum(length, crc32cTable), crc32cTable, rec)
}

func appendEntry(b, rec []byte) []byte {
	var head [entryHeaderSize]byte
	binary.BigEndian.PutUint32(head[:4], uint32(len(rec)))
	binary.BigEndian.PutUint32(head[4:], entryChecksum(head[:4], rec))
	return append(append(b, head[:]...), rec...)
}

// appendEntries allocates only once. Growing a large snapshot step by step would take five times its size.
func appendEntries(b []byte, records [][]byte) []byte {
	size := len(records) * entryHeaderSize
	for _, rec := range records {
		size += len(rec)
	}

	b = slices.Grow(b, size)
	for _, rec := range records {
		b = appendEntry(b, rec)
	}
	return b
}

// append adds all records or none, and returns once they are on disk. After an error the log is unchanged and a later
// append may succeed, for example when disk space has been freed.
func (l *recordLog) append(records [][]byte) error {
	if l.needsRewrite {
		return l.compact(records)
	}
	var b []byte
	for _, rec := range records {
		b = appendEntry(b, rec)
	}
	if err := l.writeAndSync(b); err != nil {
		return fmt.Errorf("append to state log: %w", err)
	}
	l.size += int64(len(b))
	return nil
}

// writeAndSync appends b and fsyncs the file. After a failure, only previously synced data can be trusted, so the rest
// is truncated. If that fails too, the next append rewrites the file.
func (l *recordLog) writeAndSync(b []byte) error {
	f, err := l.fs.Append(l.path())
	if err != nil {
		l.needsRewrite = true
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		l.needsRewrite = f.Truncate(l.size) != nil || f.Sync() != nil
	}
	if cerr := f.Close(); err == nil && cerr != nil {
		l.needsRewrite = true
		err = cerr
	}
	return err
}

// repair rewrites damaged files without waiting for the next append.
func (l *recordLog) repair() error {
	if !l.needsRewrite {
		return nil
	}
	return l.append(nil)
}

// saveCorruptBytes saves corrupt bytes for inspection.
func (l *recordLog) saveCorruptBytes(bad []byte) error {
	name := filepath.Join(l.dir, corruptFileName)
	old, err := vfs.ReadFile(l.fs, name, math.MaxInt32)
	if err != nil && !vfs.NotExist(err) {
		return fmt.Errorf("read %s: %w", name, err)
	}
	all := append(old, bad...)
	if err := vfs.Replace(l.fs, name, all[max(0, len(all)-maxCorruptFileBytes):]); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}
