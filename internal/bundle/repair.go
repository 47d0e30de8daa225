package bundle

import (
	"errors"
	"io"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
)

// repairedReader reads the blob of a loaded Bundle. If that blob is corrupt and the store has received a new copy, it switches
// to that copy. A revision is not loaded again after a repair, so its damaged files would otherwise fail until a restart.
type repairedReader struct {
	store   *Store
	digest  perigee.Digest
	current atomic.Pointer[checksumReader] // the garbage collector closes the file of a replaced reader
}

// ReadAt implements io.ReaderAt.
func (r *repairedReader) ReadAt(p []byte, off int64) (int, error) {
	current := r.current.Load()
	n, err := current.ReadAt(p, off)
	if !errors.Is(err, ErrCorrupt) {
		return n, err
	}

	f, _, openErr := r.store.open(r.digest)
	if openErr != nil { // the repair has not finished
		return n, err
	}

	// Both copies have the same digest, so the checksums still apply.
	repaired := *current
	repaired.r = f
	repaired.onCorrupt = func() error { return r.store.quarantine(r.digest, f) }

	n, err = repaired.ReadAt(p, off)
	if err != nil && !errors.Is(err, io.EOF) {
		f.Close()
		return n, err
	}
	r.current.Store(&repaired)
	return n, err
}
