// Package keyedbatch runs requests to a store concurrently, so that they share their round trips. Its goroutines have
// ended when Wait returns.
package keyedbatch

import (
	"cmp"
	"slices"
)

// Size is the number of concurrent requests.
const Size = 32

// Batch runs the requests for different keys concurrently, and those for one key in order. One goroutine uses it. The zero
// value is ready to use.
type Batch struct {
	keys    []string
	results chan error
}

// Start begins a request. It may instead return the error of an earlier one, in which case none is running.
func (b *Batch) Start(key string, request func() error) error {
	if len(b.keys) == Size || slices.Contains(b.keys, key) {
		if err := b.Wait(); err != nil {
			return err
		}
	}

	if b.results == nil {
		b.results = make(chan error, Size)
	}
	b.keys = append(b.keys, key)
	go func() { b.results <- request() }()
	return nil
}

// Wait waits for all running requests, and returns the first error.
func (b *Batch) Wait() (err error) {
	for range b.keys {
		err = cmp.Or(err, <-b.results)
	}
	b.keys = nil
	return err
}
