package restore

import (
	"fmt"
	"net/http"
	"sync"

	"github.com/perigee-edge/perigee/internal/sys/keyedbatch"
)

// An import writes exported data into a bucket, a blob store or a class of Durable Objects of a running cluster.
//
// Such an import is many writes. It therefore reads its input twice: first to refuse it if it exceeds a limit of the store, and
// then to write it. Before each write, it can save the earlier value in an undo file, which has the format of the input.
// Staging the input on the nodes instead would need twice the store's space on every replica.
// No goroutine outlives an import.

// Sender sends a request in the guest protocol to a blob store. An unsuccessful status is an error: 404 is fs.ErrNotExist,
// and the refusal of a request that is invalid, does not fit or fails a condition is fs.ErrInvalid.
type Sender = func(*http.Request) (*http.Response, error)

// Space describes the size limit of a store, in bytes.
type Space struct {
	Used, Limit int64  // a limit of 0 is none
	Setting     string // the manifest key of the limit
}

// Check returns an error if the store cannot have a size.
func (s Space) Check(size int64) error {
	if s.Limit == 0 || size <= s.Limit {
		return nil
	}
	return fmt.Errorf("nothing was written: the data needs %d bytes, but the limit is %d: raise %s in perigee.toml and deploy", size, s.Limit, s.Setting)
}

// write is an entry of the input. A deletion has the size 0.
type write struct {
	key  string
	size int64
}

// pass selects entries of the input by their index.
type pass func(index int) bool

// plan returns the passes over the input that stay within the limit. If space is short, only the last write of each key counts,
// and those that make room come first. freed returns the bytes that a write replaces.
func (s Space) plan(writes []write, freed func(write) (int64, error)) ([]pass, error) {
	size, last := s.Used, map[string]int{}
	for i, w := range writes {
		size, last[w.key] = size+w.size, i
	}
	if s.Check(size) == nil {
		return []pass{func(int) bool { return true }}, nil
	}
	var mu sync.Mutex // guards size and the sets
	var reads keyedbatch.Batch
	size = s.Used
	shrinking, growing := map[int]bool{}, map[int]bool{}
	for key, i := range last {
		err := reads.Start(key, func() error {
			before, err := freed(writes[i])
			mu.Lock()
			defer mu.Unlock()
			size += writes[i].size - before
			if writes[i].size > before {
				growing[i] = true
			} else {
				shrinking[i] = true
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	if err := s.Check(size); err != nil && len(growing) > 0 {
		return nil, err
	}
	return []pass{func(i int) bool { return shrinking[i] }, func(i int) bool { return growing[i] }}, nil
}
