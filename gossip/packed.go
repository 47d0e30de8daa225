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

// The file state.pack has what state.snap has, in less space and ready for use, so that a start need not read a
// snapshot that is mostly logins of long ago. It is a help and no more: it counts only for the very snapshot that it was
// made beside and for the release that made it, whose judgement it rests on. So other releases, older ones too, find
// all in the snapshot.
const (
	packName  = "state.pack"
	packMagic = "PGPCK\x00\x00\x02"
	packPiece = 1 << 20 // bytes that one processor reads and seals at a time
)

// packHead follows the magic and a seal over the seals of the pieces of the rest.
type packHead struct {
	Release  [32]byte
	Snapshot [snapHead]byte // its first bytes, with its own seal
	Size     int64          // bytes of the snapshot
	Until    uint64         // these are of the logins
	Bytes    int64
	Rows     uint32
	Packed   uint32
}

func releaseName() (name [32]byte) {
	copy(name[:], perigee.Version)
	return name
}

func (l *log) packPath() string { return filepath.Join(l.dir, packName) }

// writePacked writes the packed copy of a snapshot that begins with head. Without one the next start takes longer.
func (l *log) writePacked(head []byte, records [][]byte) {
	l.quick = false
	if l.packed == nil {
		return
	}
	logins, rest := l.packed()
	if logins == nil {
		return
	}
	b, err := binary.Append(make([]byte, snapHead), binary.BigEndian, packHead{
		Release: releaseName(), Snapshot: [snapHead]byte(head), Size: l.snap,
		Until: uint64(logins.until), Bytes: logins.size, Rows: uint32(len(logins.rows)), Packed: uint32(len(logins.packed)),
	})
	if err != nil {
		return // can't happen: its size is fixed
	}
	b = append(append(b, logins.rows...), logins.packed...)
	for _, rec := range append(rest, records...) {
		b = appendEntry(b, rec)
	}
	copy(b, packMagic)
	copy(b[len(packMagic):], l.sealPieces(b, func([]byte, int) {}))
	l.quick = vfs.Replace(l.fs, l.packPath(), b) == nil
}

// readPacked returns what the snapshot has, if there is a packed copy of it that is whole.
func (l *log) readPacked() (logins *loginTable, rest [][]byte) {
	b := l.readSealedPack()
	if b == nil {
		return nil, nil
	}
	var h packHead
	n, err := binary.Decode(b[snapHead:], binary.BigEndian, &h)
	if err != nil || h.Release != releaseName() || !l.begins(h.Snapshot[:], h.Size) {
		return nil, nil
	}
	b = b[snapHead+n:]
	logins = &loginTable{until: record.HLC(h.Until), size: h.Bytes, rows: b[:h.Rows:h.Rows], packed: b[h.Rows:][:h.Packed:h.Packed]}
	logins.index()
	rest, _, _ = scan(b[h.Rows+h.Packed:])
	l.snap, l.quick = h.Size, true
	return logins, rest
}

// readSealedPack returns the bytes of the file; nil = they can't be read, or this node did not write them.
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
	read := func(piece []byte, at int) { _, _ = f.ReadAt(piece, int64(at)) } // what is not read breaks the seal
	if read(b[:snapHead], 0); !bytes.HasPrefix(b, []byte(packMagic)) || !hmac.Equal(b[len(packMagic):snapHead], l.sealPieces(b, read)) {
		return nil
	}
	return b
}

// sealPieces returns the seal of a pack. fill gets each piece, and its place, before it is looked at.
func (l *log) sealPieces(pack []byte, fill func(piece []byte, at int)) []byte {
	pieces := slices.Collect(slices.Chunk(pack[snapHead:], packPiece))
	parallel(len(pieces), func(i int) {
		fill(pieces[i], snapHead+i*packPiece)
		pieces[i] = l.seal(pieces[i])
	})
	return l.seal(slices.Concat(pieces...))
}

// begins reports whether the snapshot on the disk has a size and begins with some bytes.
func (l *log) begins(head []byte, size int64) bool {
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

// packs reports whether a new snapshot would have a packed copy, which this one lacks.
func (l *log) packs() bool {
	if l.quick || l.packed == nil {
		return false
	}
	logins, _ := l.packed()
	return logins != nil
}
