package bundle

import (
	"errors"
	"hash/crc32"
	"io"
	"sync"
)

// checksumBlockSize is the unit in which an on-disk blob is reverified. Every read loads whole blocks.
const checksumBlockSize = 16 << 10

var crc32cTable = crc32.MakeTable(crc32.Castagnoli)

// blockChecksums computes a CRC-32C for each block written to it. The checksums detect disk corruption that occurs
// after the digest was verified. They do not protect against tampering.
type blockChecksums struct {
	sums         []uint32
	currentCRC   uint32
	bytesInBlock int // bytes in the block so far
}

func (s *blockChecksums) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		part := rest[:min(len(rest), checksumBlockSize-s.bytesInBlock)]
		s.currentCRC = crc32.Update(s.currentCRC, crc32cTable, part)
		s.bytesInBlock += len(part)
		if s.bytesInBlock == checksumBlockSize {
			s.finishBlock()
		}
		rest = rest[len(part):]
	}
	return len(b), nil
}

// finishBlock finishes the current block, if it is not empty.
func (s *blockChecksums) finishBlock() {
	if s.bytesInBlock > 0 {
		s.sums = append(s.sums, s.currentCRC)
		s.currentCRC, s.bytesInBlock = 0, 0
	}
}

// checksumReader verifies each block of a file against its checksum and never returns corrupt data.
type checksumReader struct {
	r         io.ReaderAt
	size      int64
	blockSums []uint32
	onCorrupt func() error // called when a block changed; returns the error to report
}

var blockBuffers = sync.Pool{New: func() any { return new([checksumBlockSize]byte) }}

// ReadAt implements io.ReaderAt.
func (g *checksumReader) ReadAt(p []byte, off int64) (int, error) {
	buf := blockBuffers.Get().(*[checksumBlockSize]byte)
	defer blockBuffers.Put(buf)
	done := 0
	for done < len(p) && off < g.size {
		i := off / checksumBlockSize
		block := buf[:min(checksumBlockSize, g.size-i*checksumBlockSize)]
		_, err := g.r.ReadAt(block, i*checksumBlockSize)
		switch {
		case err != nil && !isMediaError(err) && !errors.Is(err, io.EOF):
			return done, err
		case isMediaError(err) || crc32.Checksum(block, crc32cTable) != g.blockSums[i]:
			return done, g.onCorrupt()
		}
		n := copy(p[done:], block[off-i*checksumBlockSize:])
		done, off = done+n, off+int64(n)
	}
	if done < len(p) {
		return done, io.EOF
	}
	return done, nil
}
