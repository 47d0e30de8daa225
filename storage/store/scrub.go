package store

import (
	"bytes"
	"encoding/binary"
)

// When SQLite moves rows to another page, it leaves their bytes in the unused middle of the old one, even with secure_delete.
// They would outlast the deletion of those rows. A checkpoint therefore clears that space as it copies a page into the file.

// The layout of a leaf page of a table: a header, two bytes for each cell, the unused space, the cells, and the checksum that
// go-sqlite3 adds. See https://sqlite.org/fileformat.html#b_tree_pages.
const (
	tableLeaf        = 0x0d // the first byte
	cellCountOffset  = 3
	cellsStartOffset = 5
	leafHeaderBytes  = 8
	checksumOffset   = pageBytes - 8

	// Other pages begin with a lower type, or with the number of a page. In a file of 832 GiB, that can look like tableLeaf.
	maxScrubbedFile = 512 << 30
)

// databaseFile is the main file of a database, to which only checkpoints write.
type databaseFile struct{ osFile }

// WriteAt implements vfs.File.
func (f databaseFile) WriteAt(p []byte, offset int64) (int, error) {
	if unused := unusedSpace(p); !bytes.Equal(unused, zeroPage[:len(unused)]) {
		size, err := f.Size()
		if err != nil {
			return 0, err
		}
		if size < maxScrubbedFile {
			clear(unused)
			setChecksum(p)
		}
	}
	return f.osFile.WriteAt(p, offset)
}

// unusedSpace returns nil unless the page is a leaf of a table.
func unusedSpace(page []byte) []byte {
	if len(page) != pageBytes || page[0] != tableLeaf {
		return nil
	}
	start := leafHeaderBytes + 2*int(binary.BigEndian.Uint16(page[cellCountOffset:]))
	end := int(binary.BigEndian.Uint16(page[cellsStartOffset:]))
	if start > end || end > checksumOffset {
		return nil
	}
	return page[start:end]
}

// setChecksum uses the algorithm of https://sqlite.org/cksumvfs.html.
func setChecksum(page []byte) {
	var first, second uint32
	for at := 0; at < checksumOffset; at += 8 {
		first += binary.LittleEndian.Uint32(page[at:]) + second
		second += binary.LittleEndian.Uint32(page[at+4:]) + first
	}
	binary.LittleEndian.PutUint32(page[checksumOffset:], first)
	binary.LittleEndian.PutUint32(page[checksumOffset+4:], second)
}
