// Package logqueue writes a log in the background, so that a slow reader blocks nobody who logs.
//
// A Queue has one goroutine while it holds lines. That goroutine ends only when its last write returns.
package logqueue

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	maxBytes = 8 << 20
	// reservedBytes of the queue are not available to lines that may be shed.
	reservedBytes = 2 << 20
	// flushTimeout keeps a reader that has stopped for good from keeping the process alive.
	flushTimeout = 5 * time.Second
)

// Queue is a writer that never blocks. Each Write is one line. Its methods are safe for concurrent use.
type Queue struct {
	out           io.Writer
	reportDropped func(lines int)

	mu      sync.Mutex // guards the fields below
	lines   [][]byte
	size    int           // bytes that have not been written yet
	dropped int           // lines that have not been reported yet
	drained chan struct{} // closed when the goroutine ends; nil if there is none
}

// New returns a Queue for out. It calls reportDropped once out takes lines again. That function should write directly to out.
func New(out io.Writer, reportDropped func(lines int)) *Queue {
	return &Queue{out: out, reportDropped: reportDropped}
}

// Shed reports whether a line of low priority must be omitted. If so, it counts the line as dropped.
func (q *Queue) Shed() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.size < maxBytes-reservedBytes {
		return false
	}
	q.dropped++
	return true
}

// Write queues a line, or drops it if the queue is full. It never fails.
func (q *Queue) Write(line []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.size >= maxBytes {
		q.dropped++
		return len(line), nil
	}
	q.lines, q.size = append(q.lines, bytes.Clone(line)), q.size+len(line)
	if q.drained == nil {
		q.drained = make(chan struct{})
		go q.drain()
	}
	return len(line), nil
}

func (q *Queue) drain() {
	for {
		lines, dropped := q.take()
		if len(lines)+dropped == 0 {
			return
		}
		for i, line := range lines { // one write each, because the two processes of an upgrade share the destination
			_, _ = q.out.Write(line) // there is no other place to report a failure
			lines[i] = nil
			q.mu.Lock()
			q.size -= len(line)
			q.mu.Unlock()
		}
		if dropped > 0 {
			q.reportDropped(dropped)
		}
	}
}

// take returns the goroutine's next work. If there is none, the goroutine must end.
func (q *Queue) take() (lines [][]byte, dropped int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	lines, dropped = q.lines, q.dropped
	q.lines, q.dropped = nil, 0
	if len(lines)+dropped == 0 {
		close(q.drained)
		q.drained = nil
	}
	return lines, dropped
}

// Flush waits until the queue is empty, for at most five seconds.
func (q *Queue) Flush() {
	q.mu.Lock()
	drained := q.drained
	q.mu.Unlock()
	if drained == nil {
		return
	}
	select {
	case <-drained:
	case <-time.After(flushTimeout):
	}
}
