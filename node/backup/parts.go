package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"filippo.io/age"
)

// Full copies and files are split into parts of PartBytes, each of which is an object. That needs neither temporary files
// nor multipart uploads, and a reader verifies each part before it uses it.

func partKey(dir string, number int64) string { return fmt.Sprintf("%s%08d", dir, number) }

// partCount is at least 1, so that an empty file exists.
func partCount(size int64) int64 { return max(1, (size+PartBytes-1)/PartBytes) }

func (s *Site) putPart(ctx context.Context, sealer *Sealer, h *header, content []byte) error {
	data, err := sealer.seal(h, content)
	if err != nil {
		return err
	}
	return writePatiently(ctx, func() error { return s.ensure(ctx, h.Key, data) })
}

// partWriter splits its input. The caller flushes the last part.
type partWriter struct {
	put    func(number int64, content []byte) error
	buffer []byte
	size   int64 // the bytes that were passed to put
}

func (w *partWriter) Write(p []byte) (written int, err error) {
	for written < len(p) {
		if len(w.buffer) == PartBytes {
			if err := w.flush(); err != nil {
				return written, err
			}
		}
		n := min(len(p)-written, PartBytes-len(w.buffer))
		w.buffer = append(w.buffer, p[written:written+n]...)
		written += n
	}
	return written, nil
}

func (w *partWriter) flush() error {
	if err := w.put(w.size/PartBytes, w.buffer); err != nil {
		return err
	}
	w.size, w.buffer = w.size+int64(len(w.buffer)), w.buffer[:0]
	return nil
}

// partReader joins parts.
type partReader struct {
	*readAhead[[]byte]
	rest []byte
	err  error
}

func (s *Site) readParts(ctx context.Context, key age.Identity, dir string, size int64) *partReader {
	return &partReader{readAhead: newReadAhead(ctx, partCount(size), 1, func(ctx context.Context, number int64) ([]byte, error) {
		o, err := s.fetch(ctx, partKey(dir, number), maxObjectBytes)
		if err != nil {
			return nil, err
		}
		content, err := o.open(key)
		if err == nil && int64(len(content)) != min(PartBytes, size-number*PartBytes) {
			return nil, &DamageError{Object: o.Key, Err: errors.New("it has the wrong size")}
		}
		return content, err
	})}
}

func (r *partReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 && r.err == nil {
		r.rest, r.err = r.next()
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, r.err
}

// readAhead downloads numbered items, a few more than its caller has asked for.
type readAhead[T any] struct {
	start          func(number int64) (wait func() (T, error))
	count, started int64
	depth          int
	queue          []func() (T, error)
	cancel         context.CancelFunc
	running        sync.WaitGroup
}

func newReadAhead[T any](ctx context.Context, count int64, depth int, fetch func(context.Context, int64) (T, error)) *readAhead[T] {
	r := &readAhead[T]{count: count, depth: depth}
	ctx, r.cancel = context.WithCancel(ctx)
	r.start = func(number int64) func() (T, error) {
		result := sync.OnceValues(func() (T, error) { return fetch(ctx, number) })
		r.running.Go(func() { _, _ = result() }) // next returns it
		return result
	}
	return r
}

// next returns io.EOF after the last item.
func (r *readAhead[T]) next() (item T, err error) {
	for ; r.started < r.count && len(r.queue) <= r.depth; r.started++ {
		r.queue = append(r.queue, r.start(r.started))
	}
	if len(r.queue) == 0 {
		return item, io.EOF
	}
	wait := r.queue[0]
	r.queue[0] = nil
	r.queue = r.queue[1:]
	return wait()
}

// Close ends the downloads.
func (r *readAhead[T]) Close() error {
	r.cancel()
	r.running.Wait()
	return nil
}
