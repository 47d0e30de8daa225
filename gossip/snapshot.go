package gossip

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"path/filepath"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

const (
	snapshotFileName   = "state.snap"
	snapshotMagic      = "PGSNP\x00\x00\x01"
	snapshotHeaderSize = len(snapshotMagic) + sha256.Size // magic number and MAC

	// compactMinBytes is the minimum log size for compaction. The log must also exceed an eighth of the snapshot. This
	// keeps signature verification a small part of startup and limits write amplification to about eight.
	compactMinBytes        = 256 << 10
	compactSnapshotDivisor = 8

	// At shutdown the thresholds are much lower, because verifying a byte at the next start costs as much as writing
	// dozens now.
	shutdownCompactMinBytes = 16 << 10
	shutdownCompactDivisor  = 64
)

// snapshotMACKey derives the MAC key from the node's private key, so it needs no separate protection.
func snapshotMACKey(node ed25519.PrivateKey) []byte {
	d := digest.Sum(append([]byte("perigee state snapshot v1\x00"), node.Seed()...))
	return d[:]
}

// mac authenticates snapshot entries. It proves that this node wrote and therefore verified them, which saves 100 µs
// per record at startup. A plain checksum could be forged by anyone who can write to the disk.
func (l *recordLog) mac(entries []byte) []byte {
	mac := hmac.New(sha256.New, l.macKey)
	mac.Write(entries)
	return mac.Sum(nil)
}

// readSnapshot returns the snapshot's records and any corrupt bytes.
func (l *recordLog) readSnapshot() (f logContents, bad []byte, err error) {
	if f.archivedLogins, f.verifiedRecords = l.readPackFile(); f.archivedLogins != nil {
		return f, nil, nil
	}
	b, err := readSkippingBadBlocks(l.fs, l.snapshotPath())
	switch {
	case vfs.NotExist(err):
		return f, nil, nil
	case err != nil:
		return f, nil, fmt.Errorf("read cluster metadata snapshot: %w", err)
	}
	l.snapshotSize = int64(len(b))
	if l.hasValidMAC(b) {
		f.verifiedRecords, bad, f.corruption = scanEntries(b[snapshotHeaderSize:])
		return f, bad, nil
	}
	f.unverifiedRecords, bad, f.corruption = scanEntries(b[min(snapshotHeaderSize, len(b)):])
	f.InvalidMAC = true
	return f, bad, nil
}

func (l *recordLog) hasValidMAC(b []byte) bool {
	return len(b) >= snapshotHeaderSize && bytes.HasPrefix(b, []byte(snapshotMagic)) && hmac.Equal(b[len(snapshotMagic):snapshotHeaderSize], l.mac(b[snapshotHeaderSize:]))
}

// compact writes the verified and the given records to a new snapshot, and the unverified records to a new log. If it
// returns nil, the records are durable even if the log could not be replaced.
func (l *recordLog) compact(records [][]byte) error {
	verified, others := l.recordsToPersist()
	b := appendEntries(make([]byte, snapshotHeaderSize), append(verified, records...))
	copy(b, snapshotMagic)
	copy(b[len(snapshotMagic):], l.mac(b[snapshotHeaderSize:]))
	if err := vfs.Replace(l.fs, l.snapshotPath(), b); err != nil {
		return fmt.Errorf("write cluster metadata snapshot: %w", err)
	}
	l.snapshotSize, l.garbageBytes = int64(len(b)), 0
	l.writePackFile(b[:snapshotHeaderSize], records)
	b = appendEntries([]byte(logMagic), others)
	l.needsRewrite = vfs.Replace(l.fs, l.path(), b) != nil
	l.size, l.sizeAfterCompaction = int64(len(b)), int64(len(b))
	return nil
}

// compactIfNeeded compacts the files if the log is long or they contain much garbage. After a failure, it waits until
// that amount has doubled.
func (l *recordLog) compactIfNeeded() error {
	long := l.size - l.sizeAfterCompaction + l.garbageBytes
	if l.needsRewrite || long <= max(l.compactThreshold, l.snapshotSize/compactSnapshotDivisor, l.compactRetryThreshold) {
		return nil
	}
	if err := l.compact(nil); err != nil {
		l.compactRetryThreshold = 2 * long
		return err
	}
	l.compactRetryThreshold = 0
	return nil
}

// compactForShutdown compacts the log if verifying it would slow down the next start.
func (l *recordLog) compactForShutdown() error {
	if l.needsRewrite || (l.size-l.sizeAfterCompaction <= max(shutdownCompactMinBytes, l.snapshotSize/shutdownCompactDivisor) && !l.needsPackFile()) {
		return nil
	}
	return l.compact(nil)
}

func (l *recordLog) snapshotPath() string { return filepath.Join(l.dir, snapshotFileName) }
