package nats

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// Write serializes an entry for another node: uvarint length and key, uvarint length and message. The message contains
// the entry's version and time, so that they are the same on every node.
func Write(w io.Writer, e *store.Entry) error {
	b := binary.AppendUvarint(nil, uint64(len(e.Key)))
	b = append(b, e.Key...)
	m := encode(e)
	b = binary.AppendUvarint(b, uint64(len(m)))
	if _, err := w.Write(b); err != nil {
		return err
	}
	_, err := w.Write(m)
	return err
}

// Read reads an entry that Write serialized. It returns io.EOF at the end of the input.
func Read(r *bufio.Reader) (*store.Entry, error) {
	key, err := readLengthPrefixed(r, 1<<16)
	if err != nil {
		return nil, err
	}
	m, err := readLengthPrefixed(r, maxMessageBytes)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return nil, err
	}
	return decode(string(key), m, 0, time.Time{})
}

func readLengthPrefixed(r *bufio.Reader, maxBytes uint64) ([]byte, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, err
	}
	if n > maxBytes {
		return nil, fmt.Errorf("read bucket entry: a field has %d bytes, but the limit is %d", n, maxBytes)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, errors.Join(io.ErrUnexpectedEOF, err)
	}
	return b, nil
}
