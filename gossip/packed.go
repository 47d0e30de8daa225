package gossip

import (
	"bytes"
	"crypto/hmac"
	"encoding/binary"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// The file state.pack is a compact, ready-to-use copy of state.snap. It speeds up startup when the snapshot consists
// mostly of old logins. It is only a cache, valid for one snapshot and for the release that validated its records.
// Other releases read the snapshot.
const (
	packFileName  = "state.pack"
	packMagic     = "PGPCK\x00\x00\x02"
	packChunkSize = 1 << 20 // size of the chunks that are read and authenticated in parallel
)

// packHeader follows the magic number and a MAC computed over the MACs of all chunks.
type packHeader struct {
	ReleaseVersion         [32]byte
	SnapshotHeader         [snapshotHeaderSize]byte // the snapshot's header, including its MAC
	SnapshotSize           int64                    // size of the snapshot
	LatestLoginTimestamp   uint64                   // this and the following fields describe the login archive
	UncompressedLoginBytes int64
	IndexBytes             uint32
	CompressedLoginBytes   uint32
}

func paddedReleaseVersion() (name [32]byte) {
	copy(name[:], perigee.Version)
	return name
}

func (l *recordLog) packPath() string { return filepath.Join(l.dir, packFileName) }

// writePackFile writes state.pack for the snapshot with the given header. A failure only slows down the next start.
func (l *recordLog) writePackFile(head []byte, records [][]byte) {
	l.hasPackFile = false
	if l.recordsForPackFile == nil {
		return
	}
	logins, rest := l.recordsForPackFile()
	if logins == nil {
		return
	}
	b, err := binary.Append(make([]byte, snapshotHeaderSize), binary.BigEndian, packHeader{
		ReleaseVersion:         paddedReleaseVersion(),
		SnapshotHeader:         [snapshotHeaderSize]byte(head),
		SnapshotSize:           l.snapshotSize,
		LatestLoginTimestamp:   uint64(logins.latestTimestamp),
		UncompressedLoginBytes: logins.uncompressedBytes,
		IndexBytes:             uint32(len(logins.indexRows)),
		CompressedLoginBytes:   uint32(len(logins.compressedRecords)),
	})
	if err != nil {
		return // unreachable: the header has a fixed size
	}
	b = append(append(b, logins.indexRows...), logins.compressedRecords...)
	b = appendEntries(b, append(rest, records...))
	copy(b, packMagic)
	copy(b[len(packMagic):], l.chunkedMAC(b, func([]byte, int) {}))
	l.hasPackFile = vfs.Replace(l.fs, l.packPath(), b) == nil
}

// readPackFile returns the contents of state.pack if it is intact and matches the snapshot.
func (l *recordLog) readPackFile() (logins *loginArchive, rest [][]byte) {
	b := l.readVerifiedPack()
	if b == nil {
		return nil, nil
	}
	var h packHeader
	n, err := binary.Decode(b[snapshotHeaderSize:], binary.BigEndian, &h)
	if err != nil || h.ReleaseVersion != paddedReleaseVersion() || !l.snapshotMatches(h.SnapshotHeader[:], h.SnapshotSize) {
		return nil, nil
	}
	b = b[snapshotHeaderSize+n:]
	logins = &loginArchive{
		latestTimestamp:   record.HLC(h.LatestLoginTimestamp),
		uncompressedBytes: h.UncompressedLoginBytes,
		indexRows:         b[:h.IndexBytes:h.IndexBytes],
		compressedRecords: b[h.IndexBytes:][:h.CompressedLoginBytes:h.CompressedLoginBytes],
	}
	logins.buildKeyIndex()
	rest, _, _ = scanEntries(b[h.IndexBytes+h.CompressedLoginBytes:])
	l.snapshotSize, l.hasPackFile = h.SnapshotSize, true
	return logins, rest
}

// readVerifiedPack returns the bytes of state.pack, or nil if the file is unreadable or its MAC is invalid.
func (l *recordLog) readVerifiedPack() []byte {
	f, err := l.fs.Open(l.packPath())
	if err != nil {
		return nil
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() < int64(snapshotHeaderSize) || info.Size() > maxLogFileBytes {
		return nil
	}
	b := make([]byte, info.Size())
	read := func(piece []byte, at int) { _, _ = f.ReadAt(piece, int64(at)) } // a failed read fails the MAC check
	read(b[:snapshotHeaderSize], 0)
	if !bytes.HasPrefix(b, []byte(packMagic)) || !hmac.Equal(b[len(packMagic):snapshotHeaderSize], l.chunkedMAC(b, read)) {
		return nil
	}
	return b
}

// chunkedMAC computes the MAC of a pack file. It calls fill with each chunk and its offset before hashing the chunk.
func (l *recordLog) chunkedMAC(pack []byte, fill func(piece []byte, at int)) []byte {
	pieces := slices.Collect(slices.Chunk(pack[snapshotHeaderSize:], packChunkSize))
	parallelFor(len(pieces), func(i int) {
		fill(pieces[i], snapshotHeaderSize+i*packChunkSize)
		pieces[i] = l.mac(pieces[i])
	})
	return l.mac(slices.Concat(pieces...))
}

// snapshotMatches reports whether the snapshot on disk has the given header and size.
func (l *recordLog) snapshotMatches(head []byte, size int64) bool {
	f, err := l.fs.Open(l.snapshotPath())
	if err != nil {
		return false
	}
	defer f.Close()
	got := make([]byte, len(head))
	info, err := f.Stat()
	if err != nil || info.Size() != size {
		return false
	}
	_, err = f.ReadAt(got, 0)
	return err == nil && bytes.Equal(got, head)
}

// needsPackFile reports whether the snapshot lacks a packed copy that compaction would create.
func (l *recordLog) needsPackFile() bool {
	if l.hasPackFile || l.recordsForPackFile == nil {
		return false
	}
	logins, _ := l.recordsForPackFile()
	return logins != nil
}
