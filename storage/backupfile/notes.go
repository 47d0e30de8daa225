package backupfile

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// A note is a magic line and a value in JSON. It is stored as a bundle entry that no revision refers to, because older releases
// skip such a bundle but reject an unknown kind of entry.

const maxNoteBytes = 64 << 20

func (b *Writer) writeNote(magic string, value any) error {
	content := bytes.NewBufferString(magic)
	if err := json.NewEncoder(content).Encode(value); err != nil {
		return err
	}
	return b.Bundle(digest.Sum(content.Bytes()), int64(content.Len()), content)
}

// readNote returns the zero value, and consumes nothing, if the bundle is not such a note.
func readNote[T any](r *bufio.Reader, magic, subject string) (value T, err error) {
	if start, _ := r.Peek(len(magic)); string(start) != magic { // the next read reports any error
		return value, nil
	}
	_, _ = r.Discard(len(magic)) // it is buffered
	if err := json.NewDecoder(io.LimitReader(r, maxNoteBytes)).Decode(&value); err != nil {
		return value, invalidBackupError("invalid %s: %v", subject, err)
	}
	return value, nil
}
