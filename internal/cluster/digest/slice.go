package digest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"lukechampine.com/blake3/bao"

	"github.com/perigee-edge/perigee"
)

// BLAKE3 is a Merkle tree, so each slice of a blob can be verified against the digest of the whole. A sealed slice
// includes its Merkle proof, in the Bao slice format with one chunk group per slice.

const (
	chunkGroupLog2 = 7 // log2 of the number of 1 KiB chunks per slice

	// SliceSize is the size of all slices but the last, in bytes.
	SliceSize = 1 << (10 + chunkGroupLog2)

	// MaxSliceWithProof is the maximum size of a slice with its Merkle proof: the data, the content length, and two
	// hashes per tree level.
	MaxSliceWithProof = SliceSize + 8 + 64*(64-10-chunkGroupLog2)
)

// ErrSliceMismatch is returned for a slice whose Merkle proof does not match the content's digest.
var ErrSliceMismatch = errors.New("slice does not match the content digest")

// SliceCount returns the number of slices in size bytes of content.
func SliceCount(size int64) int { return int((size + SliceSize - 1) / SliceSize) }

// SliceRange returns the offset and length of slice i in size bytes of content.
func SliceRange(size int64, i int) (at, length int64) {
	at = int64(i) * SliceSize
	return at, min(SliceSize, size-at)
}

// Tree reads size bytes and returns the inner nodes of their Merkle tree, 64 bytes per slice, and their digest. It does
// not detect trailing data.
func Tree(r io.Reader, size int64) ([]byte, perigee.Digest, error) {
	nodes := make(fixedBuffer, bao.EncodedSize(int(size), chunkGroupLog2, true))
	d, err := bao.Encode(nodes, r, size, chunkGroupLog2, true)
	return nodes, d, err
}

// fixedBuffer is a fixed-size io.WriterAt.
type fixedBuffer []byte

// WriteAt implements io.WriterAt.
func (b fixedBuffer) WriteAt(p []byte, at int64) (int, error) { return copy(b[at:], p), nil }

// SliceWithProof returns slice i together with its Merkle proof from tree.
func SliceWithProof(slice []byte, tree []byte, i int) ([]byte, error) {
	var out bytes.Buffer
	out.Grow(MaxSliceWithProof)
	err := bao.ExtractSlice(&out, bytes.NewReader(slice), bytes.NewReader(tree), chunkGroupLog2, uint64(i)*SliceSize, uint64(len(slice)))
	return out.Bytes(), err
}

// VerifySlice verifies that sealed is slice i of the content with digest d and this size, and returns the slice.
// The error is ErrSliceMismatch otherwise.
func VerifySlice(sealed []byte, d perigee.Digest, size int64, i int) ([]byte, error) {
	if i < 0 || i >= SliceCount(size) {
		return nil, fmt.Errorf("slice %d of %d: %w", i, SliceCount(size), ErrSliceMismatch)
	}
	if len(sealed) < 8 || binary.LittleEndian.Uint64(sealed) != uint64(size) {
		return nil, fmt.Errorf("slice %d: %w", i, ErrSliceMismatch)
	}
	at, length := SliceRange(size, i)
	slice, _ := bao.VerifySlice(sealed, chunkGroupLog2, uint64(at), uint64(length), d)
	if int64(len(slice)) != length { // VerifySlice's boolean result wrongly accepts a slice whose trailing zeros were truncated
		return nil, fmt.Errorf("slice %d: %w", i, ErrSliceMismatch)
	}
	return slice, nil
}
