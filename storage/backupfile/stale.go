package backupfile

import (
	"bufio"
	"time"
)

const staleMagic = "perigee stale state v1\n"

// StaleState marks a function's state that was read from the author's own replica, because no primary was reachable.
type StaleState struct {
	Function string `json:"function"`
	// Confirmed is when the replica was last known to be up to date. It is zero if its node has restarted since.
	Confirmed time.Time `json:"confirmed,omitzero"`
	LastWrite time.Time `json:"last_write,omitzero"` // the newest entry in the copy; zero if it is empty or has more than buckets
}

// Stale adds the marks of stale state, if there are any.
func (b *Writer) Stale(list []StaleState) error {
	if len(list) == 0 {
		return nil
	}
	return b.writeNote(staleMagic, list)
}

// ReadStale decodes a bundle entry written by Writer.Stale. For any other bundle, it consumes nothing and returns nil.
func ReadStale(r *bufio.Reader) ([]StaleState, error) {
	return readNote[[]StaleState](r, staleMagic, "list of stale state")
}
