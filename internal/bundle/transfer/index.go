package transfer

import (
	"context"
	"encoding/binary"
	"io"
	"math/bits"

	"github.com/restic/chunker"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// A Difference sends a file, the target, as a compressed difference from files that the receiver has, the bases. The
// receiver lists the content-defined chunks of each base in an Index, so the sender needs only the target. The receiver
// must verify the result, because the hashes of chunks are short. The package starts no goroutines.
//
// # Wire format
//
// An Index has 12 bytes for each chunk, in order: its length as a big-endian uint32, and the first 8 bytes of its BLAKE3
// digest.
//
// A difference is a Zstandard stream of operations. Each starts with three big-endian uint32: a source, an offset and a
// length. Source n copies that range of the nth base. Source 0 is followed by that many literal bytes.

const (
	// MinSize is the size of a target below which a difference is not worth its additional round trips.
	MinSize = 256 << 10

	// MaxIndexBytes limits an Index.
	MaxIndexBytes = (maxBaseRatio*maxChunks + 1) * len(chunkID{})

	maxChunks    = 1 << 14 // the number of chunks in a target; larger targets get larger chunks
	maxBaseRatio = 2       // the part of a base beyond this multiple of the target's size is ignored
	minChunkBits = 10

	polynomial = chunker.Pol(0x3DA3358B4DC173) // any irreducible one works, but both sides need the same
)

// Index lists the chunks of a base.
type Index []byte

// chunkID is an entry of an Index.
type chunkID [12]byte

func (id chunkID) length() int64 { return int64(binary.BigEndian.Uint32(id[:])) }

// NewIndex reads a base, and returns its index for a target of the given size.
func NewIndex(ctx context.Context, base io.ReaderAt, targetSize int64) (Index, error) {
	var index Index
	err := split(ctx, io.NewSectionReader(base, 0, maxBaseRatio*targetSize), targetSize, func(id chunkID) {
		index = append(index, id[:]...)
	})
	return index, err
}

// split calls visit for each chunk of r.
func split(ctx context.Context, r io.Reader, targetSize int64, visit func(chunkID)) error {
	n := max(minChunkBits, bits.Len64(uint64(targetSize/maxChunks)))
	chunks := chunker.New(r, polynomial, chunker.WithAverageBits(n), chunker.WithBoundaries(1<<n, 8<<n))
	buffer := make([]byte, 8<<n)

	for ctx.Err() == nil {
		chunk, err := chunks.Next(buffer)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}

		var id chunkID
		sum := digest.Sum(chunk.Data)
		binary.BigEndian.PutUint32(id[:], uint32(chunk.Length))
		copy(id[4:], sum[:])
		visit(id)
	}
	return context.Cause(ctx)
}
