package admin

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// writeFrame writes b prefixed with its length as a big-endian uint32.

func writeFrame(w io.Writer, b []byte) error {
	var head [4]byte
	binary.BigEndian.PutUint32(head[:], uint32(len(b)))
	if _, err := w.Write(head[:]); err != nil {
		return err
	}
	_, err := w.Write(b)
	return err
}

// WriteFrames writes length-prefixed records.
func WriteFrames(w io.Writer, records ...[]byte) error {
	for _, b := range records {
		if err := writeFrame(w, b); err != nil {
			return err
		}
	}
	return nil
}

// ReadFrame reads the next record. It returns io.EOF at the end of the input.
func ReadFrame(r io.Reader) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > record.MaxSize {
		return nil, fmt.Errorf("read record: %d bytes, the limit is %d", n, record.MaxSize)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("read record: %w", err)
	}
	return b, nil
}

// ReadFrames reads all remaining records. More than limit records are an error.
func ReadFrames(r io.Reader, limit int) ([][]byte, error) {
	var out [][]byte
	for {
		b, err := ReadFrame(r)
		if err == io.EOF {
			return out, nil
		}
		if err != nil {
			return nil, err
		}
		if out = append(out, b); len(out) > limit {
			return nil, fmt.Errorf("read records: more than %d in one request", limit)
		}
	}
}
