package store

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
)

// SQLite takes the first invalid frame for the end of the write-ahead log, so damage silently undoes all later commits.
// A power cut looks the same, but undoes only commits that were not synced. To tell the two apart, every commit has a
// number, and the number of a synced commit is noted after its sync:
//
//   - in the file "synced", which is written immediately and therefore survives a crash of the process;
//   - in the stamp of every later commit, which reaches the disk with the next sync and survives a power cut.
//
// Neither note needs a sync of its own, because a lost note only claims less. The database is damaged if its last commit
// is lower than any note. Earlier releases leave the stamp and the file alone, which keeps both true.

const (
	stampName  = "commit" // the name of the meta record
	syncedFile = "synced"

	stampBytes = keyBytes + 8 + 8 + 4
	keyBytes   = 16
	// metaBytes covers the first pages of the database file, where the small table meta is.
	metaBytes = 64 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// stamp is written by every commit. It is encoded as the key, the two numbers and a CRC-32C of those.
type stamp struct {
	// key finds the stamps in a log that SQLite no longer reads. It is random, so that no stored value can imitate one.
	key    [keyBytes]byte
	number uint64
	synced uint64 // the last commit that was known to be on the disk
}

func (s stamp) encode() []byte {
	b := append(make([]byte, 0, stampBytes), s.key[:]...)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, s.number), s.synced)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// decodeStamp returns the stamp at the start of b, or the zero stamp if there is no valid one.
func decodeStamp(b []byte) stamp {
	if len(b) < stampBytes || binary.BigEndian.Uint32(b[stampBytes-4:]) != crc32.Checksum(b[:stampBytes-4], castagnoli) {
		return stamp{}
	}
	return stamp{[keyBytes]byte(b), binary.BigEndian.Uint64(b[keyBytes:]), binary.BigEndian.Uint64(b[keyBytes+8:])}
}

func (c *conn) readStamp() (s stamp, err error) {
	err = c.transact("BEGIN", func(tx *Tx) error {
		for row := range tx.query("SELECT value FROM meta WHERE name = ?", stampName) {
			s = decodeStamp(row.ColumnRawBlob(0))
		}
		return nil
	})
	return s, err
}

// commits numbers the commits of a database, and detects the loss of synced ones.
type commits struct {
	committed  atomic.Uint64 // the last commit that this process has seen succeed
	acceptLoss atomic.Bool   // set for a salvage

	mu       sync.Mutex // guards next until verified is set
	verified atomic.Bool

	// Only the writer uses the remaining fields.
	next   stamp
	synced *os.File
}

// verify returns ErrDamaged if a new connection does not see all the commits that it must.
func (cs *commits) verify(c *conn, dir string) error {
	if cs.acceptLoss.Load() {
		return nil
	}
	if !cs.verified.Load() { // later connections do not wait for each other, because SQLite sleeps if a read lock is contended
		cs.mu.Lock()
		defer cs.mu.Unlock()
	}
	first, want := !cs.verified.Load(), cs.committed.Load()
	last, err := c.readStamp()
	if err == nil && first {
		if want, err = lastSynced(dir, last); err == nil {
			last, err = c.readStamp() // another DB for this directory may have committed meanwhile
		}
	}
	if err != nil {
		return err
	}
	if last.number < want {
		return fmt.Errorf("%w: its write-ahead log ends at commit %d, but commit %d had been written", ErrDamaged, last.number, want)
	}
	if first {
		cs.next = (stamp{last.key, last.number + 1, want})
		if last.number == 0 {
			_, _ = rand.Read(cs.next.key[:]) // never fails
		}
		cs.committed.Store(last.number)
		cs.verified.Store(true)
	}
	return nil
}

// lastSynced returns the highest commit that the files prove to have been synced. last is the stamp that SQLite sees.
func lastSynced(dir string, last stamp) (uint64, error) {
	data, err := os.ReadFile(filepath.Join(dir, syncedFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	synced := decodeStamp(data).synced
	if last.number == 0 {
		return synced, nil
	}
	path := filepath.Join(dir, fileName)
	errLog := scanStamps(path+"-wal", math.MaxInt64, last.key, func(s stamp) { synced = max(synced, s.synced) })
	// A checkpoint syncs the log before it copies a page.
	errFile := scanStamps(path, metaBytes, last.key, func(s stamp) { synced = max(synced, s.number) })
	return synced, errors.Join(errLog, errFile)
}

// scanStamps calls found for the stamps in the first bytes of a file, whether or not the pages around them are valid.
func scanStamps(path string, limit int64, key [keyBytes]byte, found func(stamp)) error {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close()
	buf := make([]byte, metaBytes+stampBytes) // the parts overlap, so that no stamp is split
	for offset := int64(0); offset < limit; offset += metaBytes {
		n, err := f.ReadAt(buf, offset)
		for rest := buf[:n]; ; rest = rest[keyBytes:] {
			i := bytes.Index(rest, key[:])
			if i < 0 {
				break
			}
			rest = rest[i:]
			found(decodeStamp(rest))
		}
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

// write runs f in a write transaction, and stamps the commit unless f has changed nothing.
func (cs *commits) write(c *conn, dir string, f func(*Tx) error) error {
	var written stamp
	err := c.transact("BEGIN IMMEDIATE", func(tx *Tx) error {
		before := c.sqlite.TotalChanges()
		if err := f(tx); err != nil {
			return err
		}
		tx.flushBuckets()
		if c.sqlite.TotalChanges() != before {
			written = cs.next
			cs.next.number++ // even if the commit fails, because it may be in the log all the same
			tx.setRecord(stampName, written.encode())
		}
		return nil
	})
	if err != nil || written.number == 0 {
		return err
	}
	cs.committed.Store(written.number)
	if c.durable {
		cs.next.synced, written.synced = written.number, written.number
		cs.noteSynced(dir, written)
	}
	return nil
}

// noteSynced ignores errors, such as a full disk: the commit has succeeded, and the next stamp repeats the note.
func (cs *commits) noteSynced(dir string, s stamp) {
	if cs.synced == nil {
		cs.synced, _ = os.OpenFile(filepath.Join(dir, syncedFile), os.O_WRONLY|os.O_CREATE, 0o600)
	}
	if cs.synced != nil {
		_, _ = cs.synced.WriteAt(s.encode(), 0)
	}
}

func (cs *commits) closeFile() {
	if cs.synced != nil {
		_ = cs.synced.Close() // see noteSynced
		cs.synced = nil
	}
}
