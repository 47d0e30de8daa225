package spool

import (
	"io"
	"sync"
	"time"
)

// directTime is how long a body is read directly. Most are done by then, and need neither a goroutine nor a copy.
const directTime = 10 * time.Millisecond

// ReadAhead returns a reader of src that keeps reading while its caller is busy. It holds no byte back. The caller must close
// the reader, and then end any read of src.
func (p *Pool) ReadAhead(owner string, src io.Reader) io.ReadCloser {
	r := &aheadReader{src: src, queue: p.newQueue(owner)}
	r.timer = time.AfterFunc(directTime, r.takeOver)
	return r
}

type aheadReader struct {
	queue *queue
	timer *time.Timer

	mu  sync.Mutex // guards src, also during a direct read
	src io.Reader  // nil once it has ended, or takeOver has it
}

func (r *aheadReader) takeOver() {
	r.mu.Lock()
	src := r.src
	r.src = nil
	r.mu.Unlock()
	if src != nil {
		_, err := r.queue.fill(src, true)
		r.queue.end(err)
	}
}

func (r *aheadReader) Read(p []byte) (int, error) {
	r.mu.Lock()
	if r.src == nil {
		r.mu.Unlock()
		return r.queue.Read(p)
	}
	defer r.mu.Unlock()
	n, err := r.src.Read(p)
	if err != nil {
		r.src = nil
		r.queue.end(err)
	}
	return n, err
}

func (r *aheadReader) Close() error {
	r.timer.Stop()
	return r.queue.Close()
}
