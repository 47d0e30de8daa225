package bundle

import (
	"errors"
	"hash/crc32"
	"io"
	"slices"
	"sync"
)

const (
	checksumBlockSize = 4 << 10  // the unit in which an on-disk blob is reverified; every read loads whole blocks
	readBufferSize    = 64 << 10 // the size of the buffer for a read that begins or ends within a block
)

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

var readBuffers = sync.Pool{New: func() any { return new([readBufferSize]byte) }}

// ReadAt implements io.ReaderAt.
func (g *checksumReader) ReadAt(p []byte, off int64) (int, error) {
	isWholeBlocks := off%checksumBlockSize == 0 && len(p)%checksumBlockSize == 0
	if isWholeBlocks && off+int64(len(p)) <= g.size {
		if err := g.readBlocks(p, off); err != nil {
			clear(p)
			return 0, err
		}
		return len(p), nil
	}

	buf := readBuffers.Get().(*[readBufferSize]byte)
	defer readBuffers.Put(buf)

	done := 0
	for done < len(p) && off < g.size {
		skip := off % checksumBlockSize
		start := off - skip
		blocks := (skip + int64(len(p)-done) + checksumBlockSize - 1) / checksumBlockSize
		data := buf[:min(blocks*checksumBlockSize, readBufferSize, g.size-start)]
		if err := g.readBlocks(data, start); err != nil {
			return done, err
		}

		n := copy(p[done:], data[skip:])
		done += n
		off += int64(n)
	}
	if done < len(p) {
		return done, io.EOF
	}
	return done, nil
}

// readBlocks fills data with the whole blocks that begin at start, and verifies them.
func (g *checksumReader) readBlocks(data []byte, start int64) error {
	n, err := g.r.ReadAt(data, start)
	switch {
	case err != nil && !isMediaError(err) && !errors.Is(err, io.EOF):
		return err
	case isMediaError(err) || n < len(data):
		return g.onCorrupt()
	}

	i := start / checksumBlockSize
	for block := range slices.Chunk(data, checksumBlockSize) {
		if crc32.Checksum(block, crc32cTable) != g.blockSums[i] {
			return g.onCorrupt()
		}
		i++
	}
	return nil
}
