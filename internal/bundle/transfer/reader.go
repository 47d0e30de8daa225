package transfer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
)

// DifferenceReader rebuilds a target from an untrusted difference. Its memory is constant, and its work is bounded by the expected
// size of the result.
type DifferenceReader struct {
	in         *zstd.Decoder
	bases      []io.ReaderAt
	remaining  int64            // bytes of the result after the current operation
	current    io.LimitedReader // the rest of the current operation
	operations int
}

// NewDifferenceReader returns a reader of the length bytes that a difference describes. The caller must close it.
func NewDifferenceReader(difference io.Reader, length int64, bases ...io.ReaderAt) (*DifferenceReader, error) {
	// Without a limit, the decoder would skip empty frames for ever. The margin is for headers.
	limited := io.LimitReader(difference, length+length/32+1024)
	in, err := zstd.NewReader(limited, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(windowSize))
	if err != nil {
		return nil, err
	}
	return &DifferenceReader{in: in, bases: bases, remaining: length}, nil
}

// Read returns io.EOF only if the difference has ended after exactly the expected length.
func (r *DifferenceReader) Read(b []byte) (n int, err error) {
	if r.current.N == 0 {
		err = r.nextOperation()
		if err == io.EOF && r.remaining == 0 {
			return 0, io.EOF
		}
	}
	if err == nil {
		n, err = r.current.Read(b)
	}

	if err == nil || (err == io.EOF && n > 0) {
		return n, nil
	}
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, fmt.Errorf("apply the difference: %w", err)
}

func (r *DifferenceReader) nextOperation() error {
	var op operation
	if err := binary.Read(r.in, binary.BigEndian, &op); err != nil {
		return err
	}

	length := int64(op.Length)
	r.operations++
	switch {
	case r.operations > maxChunks:
		return errors.New("too many operations")
	case length == 0 || length > r.remaining:
		return fmt.Errorf("an operation has %d bytes, but %d remain", length, r.remaining)
	case op.Source > uint32(len(r.bases)):
		return fmt.Errorf("there is no base %d", op.Source)
	}

	r.remaining -= length
	r.current = io.LimitedReader{R: r.in, N: length}
	if op.Source != literalSource {
		r.current.R = io.NewSectionReader(r.bases[op.Source-1], int64(op.Offset), length)
	}
	return nil
}

// Close releases the decoder.
func (r *DifferenceReader) Close() { r.in.Close() }
