package group

import (
	"cmp"
	"slices"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// restingCopy is a read replica that has had no recent reads.
type restingCopy struct {
	*reader
	bytes int64
}

// RestingBytes returns the size of this node's resting copies.
func (s *Service) RestingBytes() (bytes int64) {
	for _, c := range s.restingCopies() {
		bytes += c.bytes
	}
	return bytes
}

// DropRestingCopies has about that many bytes of resting copies erased soon, the largest first. A function gets a new copy
// only once it reads again.
func (s *Service) DropRestingCopies(bytes int64) {
	copies := s.restingCopies()
	slices.SortFunc(copies, func(a, b restingCopy) int { return cmp.Compare(b.bytes, a.bytes) })
	for _, c := range copies {
		if bytes <= 0 {
			return
		}
		if c.giveUp() {
			bytes -= c.bytes
		}
	}
}

func (s *Service) restingCopies() (copies []restingCopy) {
	for _, entry := range s.readers.Range {
		r := entry.(*reader)
		r.mu.Lock()
		db, isReadReplica := r.copy.(*replica.ReadReplica)
		r.mu.Unlock()
		if !isReadReplica || !r.rests.Load() {
			continue
		}

		_ = db.View(func(tx *store.Tx) error { // a copy that cannot be read is empty, or about to be erased
			copies = append(copies, restingCopy{r, tx.StoredBytes()})
			return nil
		})
	}
	return copies
}

// giveUp reports whether the copy still rests, and if so has it erased.
func (r *reader) giveUp() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.rests.Load() {
		return false
	}

	r.givenUp, r.waited = true, 0
	r.notify()
	return true
}
