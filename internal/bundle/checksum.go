package bundle

import (
	"errors"
	"hash/crc32"
	"io"
	"sync"
)

// checksumBlock is the unit in which an on-disk blob is reverified. Every read loads whole blocks.
const checksumBlock = 16 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// blockSums computes a CRC-32C for each block written to it. The checksums detect disk corruption that occurs after the
// digest was verified. They do not protect against tampering.
type blockSums struct {
	done []uint32
	crc  uint32
	n    int // bytes in the block so far
}

func (s *blockSums) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		part := rest[:min(len(rest), checksumBlock-s.n)]
		s.crc = crc32.Update(s.crc, castagnoli, part)
		if s.n += len(part); s.n == checksumBlock {
			s.close()
		}
		rest = rest[len(part):]
	}
	return len(b), nil
}

// close finishes the current block, if it is not empty.
func (s *blockSums) close() {
	if s.n > 0 {
		s.done = append(s.done, s.crc)
		s.crc, s.n = 0, 0
	}
}

// checkedReader verifies each block of a file against its checksum and never returns corrupt data.
type checkedReader struct {
	r         io.ReaderAt
	size      int64
	blockSums []uint32
	corrupt   func() error // called when a block changed; returns the error to report
}

var blockBuffers = sync.Pool{New: func() any { return new([checksumBlock]byte) }}

// ReadAt implements io.ReaderAt.
func (g *checkedReader) ReadAt(p []byte, off int64) (int, error) {
	buf := blockBuffers.Get().(*[checksumBlock]byte)
	defer blockBuffers.Put(buf)
	done := 0
	for done < len(p) && off < g.size {
		i := off / checksumBlock
		block := buf[:min(checksumBlock, g.size-i*checksumBlock)]
		_, err := g.r.ReadAt(block, i*checksumBlock)
		switch {
		case err != nil && !isMediaError(err) && !errors.Is(err, io.EOF):
			return done, err
		case isMediaError(err) || crc32.Checksum(block, castagnoli) != g.blockSums[i]:
			return done, g.corrupt()
		}
		n := copy(p[done:], block[off-i*checksumBlock:])
		done, off = done+n, off+int64(n)
	}
	if done < len(p) {
		return done, io.EOF
	}
	return done, nil
}
