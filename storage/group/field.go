package group

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
)

// AppendField appends bytes after their length as a varint. Kinds whose calls are streams build their frames from such fields.
func AppendField[T string | []byte](b []byte, field T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(field))), field...)
}

// ReadField reads what AppendField wrote. It checks the limit before it allocates.
func ReadField(r *bufio.Reader, limit uint64) ([]byte, error) {
	size, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, err
	}
	if size > limit {
		return nil, fmt.Errorf("a frame has %d bytes, but the limit is %d", size, limit)
	}
	b := make([]byte, size)
	_, err = io.ReadFull(r, b)
	return b, err
}
