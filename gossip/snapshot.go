package gossip

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"path/filepath"

	"github.com/perigee-edge/perigee/internal/digest"
	"github.com/perigee-edge/perigee/internal/vfs"
)

const (
	snapName  = "state.snap"
	snapMagic = "PGSNP\x00\x00\x01"
	snapHead  = len(snapMagic) + sha256.Size // magic number and MAC

	// compactMinBytes is the minimum log size for compaction. The log must also exceed an eighth of the snapshot. This
	// keeps signature verification a small part of startup and limits write amplification to about eight.
	compactMinBytes = 256 << 10
	compactDivisor  = 8

	// At shutdown the thresholds are much lower, because verifying a byte at the next start costs as much as writing
	// dozens now.
	shutdownMinBytes = 16 << 10
	shutdownDivisor  = 64
)

// snapshotMACKey derives the MAC key from the node's private key, so it needs no separate protection.
func snapshotMACKey(node ed25519.PrivateKey) []byte {
	d := digest.Sum(append([]byte("perigee state snapshot v1\x00"), node.Seed()...))
	return d[:]
}

// mac authenticates snapshot entries. It proves that this node wrote and therefore verified them, which saves 100 µs
// per record at startup. A plain checksum could be forged by anyone who can write to the disk.
func (l *log) mac(entries []byte) []byte {
	mac := hmac.New(sha256.New, l.key)
	mac.Write(entries)
	return mac.Sum(nil)
}

// readSnapshot returns the snapshot's records and any corrupt bytes.
func (l *log) readSnapshot() (f logContents, bad []byte, err error) {
	if f.logins, f.sealed = l.readPacked(); f.logins != nil {
		return f, nil, nil
	}
	b, err := readSkippingBadBlocks(l.fs, l.snapPath())
	switch {
	case vfs.NotExist(err):
		return f, nil, nil
	case err != nil:
		return f, nil, fmt.Errorf("read snapshot of the state: %w", err)
	}
	l.snap = int64(len(b))
	if l.hasValidMAC(b) {
		f.sealed, bad, f.damage = scan(b[snapHead:])
		return f, bad, nil
	}
	f.records, bad, f.damage = scan(b[min(snapHead, len(b)):])
	f.Unsealed = true
	return f, bad, nil
}

func (l *log) hasValidMAC(b []byte) bool {
	return len(b) >= snapHead && bytes.HasPrefix(b, []byte(snapMagic)) && hmac.Equal(b[len(snapMagic):snapHead], l.mac(b[snapHead:]))
}

// compact writes the verified and the given records to a new snapshot, and the unverified records to a new log. If it
// returns nil, the records are durable even if the log could not be replaced.
func (l *log) compact(records [][]byte) error {
	verified, others := l.kept()
	b := make([]byte, snapHead, snapHead+1<<16)
	for _, rec := range append(verified, records...) {
		b = appendEntry(b, rec)
	}
	copy(b, snapMagic)
	copy(b[len(snapMagic):], l.mac(b[snapHead:]))
	if err := vfs.Replace(l.fs, l.snapPath(), b); err != nil {
		return fmt.Errorf("write snapshot of the state: %w", err)
	}
	l.snap, l.garbage = int64(len(b)), 0
	l.writePacked(b[:snapHead], records)
	b = []byte(logMagic)
	for _, rec := range others {
		b = appendEntry(b, rec)
	}
	l.dirty = vfs.Replace(l.fs, l.path(), b) != nil
	l.size, l.base = int64(len(b)), int64(len(b))
	return nil
}

// compactIfNeeded compacts the files if the log is long or they contain much garbage. After a failure, it waits until
// that amount has doubled.
func (l *log) compactIfNeeded() error {
	long := l.size - l.base + l.garbage
	if l.dirty || long <= max(l.long, l.snap/compactDivisor, l.wait) {
		return nil
	}
	if err := l.compact(nil); err != nil {
		l.wait = 2 * long
		return err
	}
	l.wait = 0
	return nil
}

// compactForShutdown compacts the log if verifying it would slow down the next start.
func (l *log) compactForShutdown() error {
	if l.dirty || l.size-l.base <= max(shutdownMinBytes, l.snap/shutdownDivisor) && !l.needsPack() {
		return nil
	}
	return l.compact(nil)
}

func (l *log) snapPath() string { return filepath.Join(l.dir, snapName) }
