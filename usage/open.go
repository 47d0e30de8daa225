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

	"github.com/perigee-edge/perigee/internal/atomicfile"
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
		return nil, Opened{}, fmt.Errorf("open usage: %d rows: use 1 to %d", cfg.Rows, maxRows)
	}
	if cfg.Now.IsZero() {
		cfg.Now = time.Now()
	}
	var report Opened
	t, err := openFile(path, cfg, &report)
	if err != nil {
		report.Unsaved = err
		t = inMemory(cfg)
	}
	t.path, t.want, t.alone = path, cfg.Rows+1, !cfg.Shared
	report.Folded, report.Unfolded = t.Fold(cfg.Now)
	return t, report, nil
}

// openFile opens or creates a table's file.
func openFile(path string, cfg Config, report *Opened) (*Table, error) {
	h, err := readHeader(path)
	if errors.Is(err, errInvalidFile) {
		report.Quarantined, report.Why = fmt.Sprintf("%s.bad-%d", path, cfg.Now.Unix()), err.Error()
		if err := os.Rename(path, report.Quarantined); err != nil {
			return nil, fmt.Errorf("open usage: quarantine invalid file: %w", err)
		}
		err = fs.ErrNotExist
	}
	if errors.Is(err, fs.ErrNotExist) {
		return create(path, cfg.Rows, cfg.Now)
	}
	if err != nil {
		return nil, fmt.Errorf("open usage: %w", err)
	}
	t, err := load(path, h, cfg.Shared, report)
	if err != nil {
		return nil, fmt.Errorf("open usage %s: %w", path, err)
	}
	return t, nil
}

// inMemory returns an empty table without a file.
func inMemory(cfg Config) *Table {
	t := &Table{mem: newHeap(int(fileSize(cfg.Rows + 1))), slots: cfg.Rows + 1, used: 1, began: time.Unix(cfg.Now.Unix(), 0).UTC(), unsaved: true}
	rest := slotAt(t.mem.data(), 0)
	rest.claim(Key{})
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
	var b [checkedTo + 4]byte
	if _, err := io.ReadFull(f, b[:]); err != nil {
		return h, fmt.Errorf("%w: it has %d bytes", errInvalidFile, info.Size())
	}
	o := binary.NativeEndian
	h = fileHeader{version: o.Uint32(b[16:]), slot: o.Uint32(b[20:]), slots: o.Uint32(b[24:]), sealed: o.Uint32(b[28:]), began: int64(o.Uint64(b[32:]))}
	switch {
	case string(b[:16]) != magic:
		return h, fmt.Errorf("%w: it begins with %q", errInvalidFile, b[:16])
	case h.version != version:
		return h, fmt.Errorf("%w: version %d, this release supports %d", errInvalidFile, h.version, version)
	case o.Uint32(b[checkedTo:]) != crc32.Checksum(b[:checkedTo], castagnoli):
		return h, fmt.Errorf("%w: its header is damaged", errInvalidFile)
	case h.slot != slotSize || h.slots < 2 || h.slots > maxRows+1 || info.Size() != fileSize(int(h.slots)):
		return h, fmt.Errorf("%w: %d bytes with %d rows of %d bytes", errInvalidFile, info.Size(), h.slots, h.slot)
	}
	return h, nil
}

func fileSize(slots int) int64 { return headSize + int64(slots)*slotSize }

// create atomically creates the file for an empty table.
func create(path string, rows int, began time.Time) (*Table, error) {
	tmp := path + ".new"
	if err := writeEmpty(tmp, rows+1, began); err != nil {
		_ = os.Remove(tmp)
		return nil, fmt.Errorf("make usage file: %w", err)
	}
	h, err := readHeader(tmp)
	if err != nil {
		return nil, fmt.Errorf("make usage file: %w", err)
	}
	t, err := load(tmp, h, false, &Opened{})
	if err != nil {
		return nil, fmt.Errorf("make usage file: %w", err)
	}
	if err := renameDurably(tmp, path); err != nil {
		_ = t.mem.close()
		return nil, fmt.Errorf("make usage file: %w", err)
	}
	return t, nil
}

func writeEmpty(path string, slots int, began time.Time) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	var block [headSize]byte
	fileHeader{version, slotSize, uint32(slots), unsealed, began.Unix()}.write(block[:])
	for left := fileSize(slots); left > 0; left -= int64(len(block)) {
		if _, err := f.Write(block[:min(left, int64(len(block)))]); err != nil {
			return err
		}
		clear(block[:checkedTo+4])
	}
	return f.Sync()
}

// load maps a file whose header is valid. If shared is set, it does not move rows, because another process still
// updates them.
func load(path string, h fileHeader, shared bool, report *Opened) (*Table, error) {
	mem, err := openMapping(path, int(fileSize(int(h.slots))))
	if err != nil {
		return nil, err
	}
	t := &Table{mem: mem, rows: map[Key]*slot{}, slots: int(h.slots), began: time.Unix(h.began, 0).UTC()}
	rest := slotAt(mem.data(), 0)
	if k, taken, damaged := rest.readKey(); !taken || k != (Key{}) || h.sealed == sealed && rest.corrupt() {
		if damaged || taken {
			report.Damaged++
		}
		rest.claim(Key{})
	}
	t.rows[Key{}] = rest
	// Slots are allocated in order. A power loss can leave gaps, which are filled by moving later rows.
	t.used = 1
	for i := 1; i < t.slots; i++ {
		s := slotAt(mem.data(), i)
		k, taken, damaged := s.readKey()
		if _, twice := t.rows[k]; taken && twice {
			taken, damaged = false, true
		}
		if h.sealed == sealed && (taken && s.corrupt() || !taken && s.check != 0) {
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
			t.used = i
		} else if i != t.used {
			s = move(s, slotAt(mem.data(), t.used), k)
		}
		t.rows[k] = s
		t.used++
	}
	if h.sealed != unsealed { // the row checksums are about to become stale
		t.writeHeader(unsealed)
		if err := mem.sync(); err != nil {
			return nil, errors.Join(err, mem.close())
		}
	}
	return t, nil
}

// move relocates a row to an earlier free slot. A crash midway leaves two identical rows, and the next load drops the
// second as damaged.
func move(from, to *slot, k Key) *slot {
	to.free()
	to.key, to.check = from.key, from.check
	for i := range to.count {
		to.count[i].Store(from.count[i].Load())
	}
	to.used.Store(1)
	from.free()
	return to
}

// renameDurably renames a file and fsyncs its directory. Otherwise a crash could undo the rename and lose data that was
// synced later.
func renameDurably(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(to))
}
