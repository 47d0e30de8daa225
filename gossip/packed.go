package gossip

import (
	"bytes"
	"crypto/hmac"
	"encoding/binary"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/internal/vfs"
)

// The file state.pack is a compact, ready-to-use copy of state.snap. It speeds up startup when the snapshot consists
// mostly of old logins. It is only a cache, valid for one snapshot and for the release that validated its records.
// Other releases read the snapshot.
const (
	packName  = "state.pack"
	packMagic = "PGPCK\x00\x00\x02"
	packPiece = 1 << 20 // size of the chunks that are read and authenticated in parallel
)

// packHeader follows the magic number and a MAC computed over the MACs of all chunks.
type packHeader struct {
	Release  [32]byte
	Snapshot [snapHead]byte // the snapshot's header, including its MAC
	Size     int64          // size of the snapshot
	Until    uint64         // this and the following fields describe the login table
	Bytes    int64
	Rows     uint32
	Packed   uint32
}

func releaseName() (name [32]byte) {
	copy(name[:], perigee.Version)
	return name
}

func (l *log) packPath() string { return filepath.Join(l.dir, packName) }

// writePacked writes state.pack for the snapshot with the given header. A failure only slows down the next start.
func (l *log) writePacked(head []byte, records [][]byte) {
	l.quick = false
	if l.packed == nil {
		return
	}
	logins, rest := l.packed()
	if logins == nil {
		return
	}
	b, err := binary.Append(make([]byte, snapHead), binary.BigEndian, packHeader{
		Release: releaseName(), Snapshot: [snapHead]byte(head), Size: l.snap,
		Until: uint64(logins.until), Bytes: logins.size, Rows: uint32(len(logins.rows)), Packed: uint32(len(logins.packed)),
	})
	if err != nil {
		return // unreachable: the header has a fixed size
	}
	b = append(append(b, logins.rows...), logins.packed...)
	for _, rec := range append(rest, records...) {
		b = appendEntry(b, rec)
	}
	copy(b, packMagic)
	copy(b[len(packMagic):], l.chunkedMAC(b, func([]byte, int) {}))
	l.quick = vfs.Replace(l.fs, l.packPath(), b) == nil
}

// readPacked returns the contents of state.pack if it is intact and matches the snapshot.
func (l *log) readPacked() (logins *loginTable, rest [][]byte) {
	b := l.readSealedPack()
	if b == nil {
		return nil, nil
	}
	var h packHeader
	n, err := binary.Decode(b[snapHead:], binary.BigEndian, &h)
	if err != nil || h.Release != releaseName() || !l.snapshotMatches(h.Snapshot[:], h.Size) {
		return nil, nil
	}
	b = b[snapHead+n:]
	logins = &loginTable{until: record.HLC(h.Until), size: h.Bytes, rows: b[:h.Rows:h.Rows], packed: b[h.Rows:][:h.Packed:h.Packed]}
	logins.index()
	rest, _, _ = scan(b[h.Rows+h.Packed:])
	l.snap, l.quick = h.Size, true
	return logins, rest
}

// readSealedPack returns the bytes of state.pack, or nil if the file is unreadable or its MAC is invalid.
func (l *log) readSealedPack() []byte {
	f, err := l.fs.Open(l.packPath())
	if err != nil {
		return nil
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() < int64(snapHead) || info.Size() > maxLogFile {
		return nil
	}
	b := make([]byte, info.Size())
	read := func(piece []byte, at int) { _, _ = f.ReadAt(piece, int64(at)) } // a failed read fails the MAC check
	if read(b[:snapHead], 0); !bytes.HasPrefix(b, []byte(packMagic)) || !hmac.Equal(b[len(packMagic):snapHead], l.chunkedMAC(b, read)) {
		return nil
	}
	return b
}

// chunkedMAC computes the MAC of a pack file. It calls fill with each chunk and its offset before hashing the chunk.
func (l *log) chunkedMAC(pack []byte, fill func(piece []byte, at int)) []byte {
	pieces := slices.Collect(slices.Chunk(pack[snapHead:], packPiece))
	parallel(len(pieces), func(i int) {
		fill(pieces[i], snapHead+i*packPiece)
		pieces[i] = l.mac(pieces[i])
	})
	return l.mac(slices.Concat(pieces...))
}

// snapshotMatches reports whether the snapshot on disk has the given header and size.
func (l *log) snapshotMatches(head []byte, size int64) bool {
	f, err := l.fs.Open(l.snapPath())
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

// needsPack reports whether the snapshot lacks a packed copy that compaction would create.
func (l *log) needsPack() bool {
	if l.quick || l.packed == nil {
		return false
	}
	logins, _ := l.packed()
	return logins != nil
}
