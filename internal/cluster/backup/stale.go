package backup

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

const (
	staleMagic    = "perigee stale state v1\n"
	maxStaleBytes = 16 << 20
)

// StaleState marks a function's state that was read from the author's own replica, because no primary was reachable.
type StaleState struct {
	Function string `json:"function"`
	// Confirmed is when the replica was last known to be up to date. It is zero if its node has restarted since.
	Confirmed time.Time `json:"confirmed,omitzero"`
	LastWrite time.Time `json:"last_write,omitzero"` // the newest entry in the copy; zero if it is empty or has more than buckets
}

// Stale adds the marks of stale state, if there are any. Like Fallbacks, they are stored as a bundle entry that no
// revision refers to, which older releases skip.
func (b *Writer) Stale(list []StaleState) error {
	if len(list) == 0 {
		return nil
	}
	content := bytes.NewBufferString(staleMagic)
	if err := json.NewEncoder(content).Encode(list); err != nil {
		return err
	}
	return b.Bundle(digest.Sum(content.Bytes()), int64(content.Len()), content)
}

// ReadStale decodes a bundle entry written by Writer.Stale. For any other bundle, it consumes nothing and returns nil.
func ReadStale(r *bufio.Reader) (list []StaleState, err error) {
	if start, _ := r.Peek(len(staleMagic)); string(start) != staleMagic { // the next read reports any error
		return nil, nil
	}
	_, _ = r.Discard(len(staleMagic)) // it is buffered
	if err := json.NewDecoder(io.LimitReader(r, maxStaleBytes)).Decode(&list); err != nil {
		return nil, invalidBackupError("invalid list of stale state: %v", err)
	}
	return list, nil
}
