package usage

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

const (
	// DefaultRows is the default capacity of a Table, which takes 5 MB.
	DefaultRows = 10_000

	// FoldAfter is how long a row must be unused before Table.Fold may merge it.
	FoldAfter = 30 * 24 * time.Hour

	maxRows = 1 << 20
)

// Config holds the options for Open.
type Config struct {
	Rows int       // maximum number of distinct keys; defaults to DefaultRows
	Now  time.Time // current time, used to find stale rows; defaults to time.Now()

	// KeepStale leaves stale rows to a later Fold, for a caller that cannot trust its clock yet.
	KeepStale bool

	// Shared means that the previous process has called Settle but still updates existing rows. Rows are not moved
	// until Alone is called.
	Shared bool
}

// Opened reports the problems that Open found and the repairs that it made.
type Opened struct {
	Quarantined string // new path of an invalid or truncated file that was moved away, if any
	Why         string // why the file was quarantined
	Damaged     int    // rows that could not be read and were dropped
	Folded      int    // number of rows merged by compaction
	Unfolded    error  // why compaction failed, if it did
	Unsaved     error  // if set, there is no file, and the table stays in memory until Sync can create one
}

// Open opens or creates the table at path and compacts it with Fold. It fails only if cfg is invalid, because storage
// problems must not prevent a node from starting. An invalid file is quarantined. If no file can be created, the table
// stays in memory until Sync succeeds. Both cases are reported in Opened.
func Open(path string, cfg Config) (*Table, Opened, error) {
	cfg.Rows = cmp.Or(cfg.Rows, DefaultRows)
	if cfg.Rows < 1 || cfg.Rows > maxRows {
		return nil, Opened{}, fmt.Errorf("open usage table: invalid capacity of %d rows: use 1 to %d", cfg.Rows, maxRows)
	}
	if cfg.Now.IsZero() {
		cfg.Now = time.Now()
	}
	var report Opened
	t, err := openFile(path, cfg, &report)
	if err != nil {
		report.Unsaved = err
		t = newInMemoryTable(cfg)
	}
	t.path, t.configuredSlots, t.ownsFileExclusively = path, cfg.Rows+1, !cfg.Shared
	if cfg.KeepStale {
		cfg.Now = time.Time{} // the table may still need a new size
	}
	report.Folded, report.Unfolded = t.Fold(cfg.Now)
	return t, report, nil
}

// openFile opens or creates a table's file.
func openFile(path string, cfg Config, report *Opened) (*Table, error) {
	h, err := readHeader(path)
	if errors.Is(err, errInvalidFile) {
		report.Quarantined, report.Why = fmt.Sprintf("%s.bad-%d", path, cfg.Now.Unix()), err.Error()
		if err := osfile.Rename(path, report.Quarantined); err != nil {
			return nil, fmt.Errorf("open usage: quarantine invalid file: %w", err)
		}
		err = fs.ErrNotExist
	}
	if errors.Is(err, fs.ErrNotExist) {
		return createTableFile(path, cfg.Rows, cfg.Now)
	}
	if err != nil {
		return nil, fmt.Errorf("open usage: %w", err)
	}
	t, err := loadTableFile(path, h, cfg.Shared, report)
	if err != nil {
		return nil, fmt.Errorf("open usage %s: %w", path, err)
	}
	return t, nil
}

// newInMemoryTable returns an empty table without a file.
func newInMemoryTable(cfg Config) *Table {
	t := &Table{
		storage:      newHeapStorage(int(fileSize(cfg.Rows + 1))),
		slotCount:    cfg.Rows + 1,
		nextFreeSlot: 1,
		createdAt:    time.Unix(cfg.Now.Unix(), 0).UTC(),
		inMemoryOnly: true,
	}
	rest := slotAt(t.storage.data(), 0)
	rest.assignKey(Key{})
	t.rows = map[Key]*slot{{}: rest}
	return t
}

var errInvalidFile = errors.New("invalid or unsupported usage file")

func readHeader(path string) (h fileHeader, err error) {
	f, err := os.Open(path)
	if err != nil {
		return h, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return h, err
	}
	var b [headerChecksumOffset + 4]byte
	if _, err := io.ReadFull(f, b[:]); err != nil {
		return h, fmt.Errorf("%w: the file has only %d bytes", errInvalidFile, info.Size())
	}
	o := binary.NativeEndian
	h = fileHeader{
		version:       o.Uint32(b[16:]),
		slotSize:      o.Uint32(b[20:]),
		slotCount:     o.Uint32(b[24:]),
		checksumState: o.Uint32(b[28:]),
		createdAt:     int64(o.Uint64(b[32:])),
	}
	switch {
	case string(b[:16]) != fileMagic:
		return h, fmt.Errorf("%w: the file begins with unexpected bytes %q", errInvalidFile, b[:16])
	case h.version != fileVersion:
		return h, fmt.Errorf("%w: the file has format version %d, but this release supports %d", errInvalidFile, h.version, fileVersion)
	case o.Uint32(b[headerChecksumOffset:]) != crc32.Checksum(b[:headerChecksumOffset], castagnoli):
		return h, fmt.Errorf("%w: the file header is damaged", errInvalidFile)
	case h.slotSize != slotSize || h.slotCount < 2 || h.slotCount > maxRows+1 || info.Size() != fileSize(int(h.slotCount)):
		return h, fmt.Errorf("%w: file size of %d bytes is invalid for %d rows of %d bytes", errInvalidFile, info.Size(), h.slotCount, h.slotSize)
	}
	return h, nil
}

func fileSize(slots int) int64 { return fileHeaderSize + int64(slots)*slotSize }

// createTableFile atomically creates the file for an empty table.
func createTableFile(path string, rows int, began time.Time) (*Table, error) {
	tmp := path + ".new"
	if err := writeEmptyTableFile(tmp, rows+1, began); err != nil {
		_ = os.Remove(tmp)
		return nil, fmt.Errorf("create usage file: %w", err)
	}
	h, err := readHeader(tmp)
	if err != nil {
		return nil, fmt.Errorf("create usage file: %w", err)
	}
	t, err := loadTableFile(tmp, h, false, &Opened{})
	if err != nil {
		return nil, fmt.Errorf("create usage file: %w", err)
	}
	if err := renameDurably(tmp, path); err != nil {
		_ = t.storage.close()
		return nil, fmt.Errorf("create usage file: %w", err)
	}
	return t, nil
}

func writeEmptyTableFile(path string, slots int, began time.Time) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	var block [fileHeaderSize]byte
	fileHeader{fileVersion, slotSize, uint32(slots), rowChecksumsStale, began.Unix()}.write(block[:])
	for left := fileSize(slots); left > 0; left -= int64(len(block)) {
		if _, err := f.Write(block[:min(left, int64(len(block)))]); err != nil {
			return err
		}
		clear(block[:headerChecksumOffset+4])
	}
	return f.Sync()
}

// loadTableFile maps a file whose header is valid. If shared is set, it does not move rows, because another
// process still updates them.
func loadTableFile(path string, h fileHeader, shared bool, report *Opened) (*Table, error) {
	mem, err := openMapping(path, int(fileSize(int(h.slotCount))))
	if err != nil {
		return nil, err
	}
	t := &Table{
		storage:   mem,
		rows:      map[Key]*slot{},
		slotCount: int(h.slotCount),
		createdAt: time.Unix(h.createdAt, 0).UTC(),
	}
	rest := slotAt(mem.data(), 0)
	if k, taken, damaged := rest.readKey(); !taken || k != (Key{}) || (h.checksumState == rowChecksumsValid && rest.isCorrupt()) {
		if damaged || taken {
			report.Damaged++
		}
		rest.assignKey(Key{})
	}
	t.rows[Key{}] = rest
	// Slots are allocated in order. A power loss can leave gaps, which are filled by moving later rows.
	t.nextFreeSlot = 1
	for i := 1; i < t.slotCount; i++ {
		s := slotAt(mem.data(), i)
		k, taken, damaged := s.readKey()
		if _, twice := t.rows[k]; taken && twice {
			taken, damaged = false, true
		}
		if h.checksumState == rowChecksumsValid && ((taken && s.isCorrupt()) || (!taken && s.keyChecksum != 0)) {
			taken, damaged = false, true
		}
		if damaged {
			report.Damaged++
			s.free()
		}
		if !taken {
			continue
		}
		if shared {
			t.nextFreeSlot = i
		} else if i != t.nextFreeSlot {
			s = moveSlot(s, slotAt(mem.data(), t.nextFreeSlot), k)
		}
		t.rows[k] = s
		t.nextFreeSlot++
	}
	if h.checksumState != rowChecksumsStale { // the row checksums are about to become stale
		t.writeHeader(rowChecksumsStale)
		if err := mem.sync(); err != nil {
			return nil, errors.Join(err, mem.close())
		}
	}
	return t, nil
}

// moveSlot relocates a row to an earlier free slot. A crash midway leaves two identical rows, and the next load
// drops the second as damaged.
func moveSlot(from, to *slot, k Key) *slot {
	to.free()
	to.key, to.keyChecksum = from.key, from.keyChecksum
	for i := range to.counters {
		to.counters[i].Store(from.counters[i].Load())
	}
	to.inUse.Store(1)
	from.free()
	return to
}

// renameDurably renames a file and fsyncs its directory. Otherwise a crash could undo the rename and lose data that was
// synced later.
func renameDurably(from, to string) error {
	if err := osfile.Rename(from, to); err != nil {
		return err
	}
	return osfile.SyncDir(filepath.Dir(to))
}
