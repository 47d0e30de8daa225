package backupfile

import (
	"bufio"
	"bytes"
	"io"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

const (
	historyMagic    = "perigee history v1\n"
	maxHistoryBytes = 256 << 20
)

// History adds a node's journal of changes (package history). Like a note, it is stored as a bundle entry that no
// revision refers to, which older releases skip.
func (b *Writer) History(journal []byte) error {
	content := append([]byte(historyMagic), journal...)
	return b.Bundle(digest.Sum(content), int64(len(content)), bytes.NewReader(content))
}

// ReadHistory returns the journal in a bundle entry written by Writer.History. For any other bundle, it consumes
// nothing and returns nil.
func ReadHistory(r *bufio.Reader) ([]byte, error) {
	if start, _ := r.Peek(len(historyMagic)); string(start) != historyMagic { // the next read reports any error
		return nil, nil
	}
	content, err := io.ReadAll(io.LimitReader(r, maxHistoryBytes))
	if err != nil {
		return nil, err
	}
	return content[len(historyMagic):], nil
}
