package transfer

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"slices"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
)

// windowSize bounds the memory of compression on both sides.
const windowSize = 1 << 20

// Difference describes a target as ranges of the bases and literal bytes.
type Difference struct {
	Literal int64 // the bytes that no base has, before compression

	target     io.ReaderAt
	operations []operation
	encoded    atomic.Int64
}

// operation appends a range of its source to the result.
type operation struct{ Source, Offset, Length uint32 }

// literalSource stands for the target itself. The bases count from 1.
const literalSource = 0

// Compare finds the difference between the bases and the target's bytes from start to size.
func Compare(ctx context.Context, target io.ReaderAt, start, size int64, bases ...Index) (*Difference, error) {
	if start < 0 || start > size || size > math.MaxUint32 {
		return nil, fmt.Errorf("invalid range from byte %d to %d", start, size)
	}
	known, err := locateChunks(bases)
	if err != nil {
		return nil, err
	}

	d := &Difference{target: target}
	err = split(ctx, io.NewSectionReader(target, start, size-start), size, func(id chunkID) {
		op, ok := known[id]
		if !ok {
			op = operation{literalSource, uint32(start), uint32(id.length())}
			d.Literal += id.length()
		}
		d.add(op)
		start += id.length()
	})
	return d, err
}

// locateChunks returns the operation that copies each chunk of the bases.
func locateChunks(bases []Index) (map[chunkID]operation, error) {
	known := map[chunkID]operation{}
	for i, index := range bases {
		if len(index) > MaxIndexBytes || len(index)%len(chunkID{}) != 0 {
			return nil, fmt.Errorf("invalid chunk index of %d bytes", len(index))
		}

		var offset int64
		for entry := range slices.Chunk(index, len(chunkID{})) {
			id := chunkID(entry)
			known[id] = operation{uint32(i + 1), uint32(offset), uint32(id.length())}
			offset += id.length()
		}
	}
	return known, nil
}

// add appends an operation, or extends the last one if op continues it.
func (d *Difference) add(op operation) {
	if n := len(d.operations); n > 0 {
		last := &d.operations[n-1]
		if last.Source == op.Source && last.Offset+last.Length == op.Offset {
			last.Length += op.Length
			return
		}
	}
	d.operations = append(d.operations, op)
}

// Encode writes the difference in its wire format.
func (d *Difference) Encode(w io.Writer) error {
	out, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(windowSize))
	if err != nil {
		return err
	}

	buffer := make([]byte, 32<<10)
	for _, op := range d.operations {
		if err := binary.Write(out, binary.BigEndian, op); err != nil {
			return err
		}
		if op.Source != literalSource {
			continue
		}

		literal := io.NewSectionReader(d.target, int64(op.Offset), int64(op.Length))
		if _, err := io.CopyBuffer(countingWriter{out, &d.encoded}, literal, buffer); err != nil {
			return err
		}
	}
	return out.Close()
}

// Encoded returns how many of the literal bytes Encode has written. It may be called while Encode runs.
func (d *Difference) Encoded() int64 { return d.encoded.Load() }

type countingWriter struct {
	w     io.Writer
	total *atomic.Int64
}

func (c countingWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.total.Add(int64(n))
	return n, err
}
