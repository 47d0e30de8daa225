package spool

import (
	"bytes"
	"errors"
	"io"
	"sync"
)

const blockSize = 64 << 10

var (
	errNoRoom = errors.New("no room for the body")

	readBuffers = sync.Pool{New: func() any { return new([blockSize / 2]byte) }}
)

// queue is a pipe for one writer and one reader. Its bytes are in head, file and tail, in that order.
type queue struct {
	mu         sync.Mutex // guards the fields below
	changed    sync.Cond
	head, tail bytes.Buffer
	file       blockFile
	wasFull    bool
	err        error // follows the last byte
	closed     bool
}

func (p *Pool) newQueue(owner string) *queue {
	q := &queue{file: blockFile{pool: p, owner: owner}}
	q.changed.L = &q.mu
	return q
}

// fill copies from src until an error, which may be io.EOF. Without room, it either waits or returns errNoRoom.
func (q *queue) fill(src io.Reader, wait bool) (size int64, _ error) {
	buf := readBuffers.Get().(*[blockSize / 2]byte)
	defer readBuffers.Put(buf)
	for {
		room, err := q.makeRoom(wait)
		if err != nil {
			return size, err
		}
		n, err := src.Read(buf[:min(room, len(buf))])
		size += int64(n)
		q.mu.Lock()
		q.tail.Write(buf[:n])
		q.changed.Broadcast()
		q.mu.Unlock()
		if err != nil {
			return size, err
		}
	}
}

// makeRoom returns the number of bytes that fit into the tail.
func (q *queue) makeRoom(wait bool) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for !q.closed {
		if q.tail.Len() == blockSize && q.file.push(q.tail.Bytes()) {
			q.tail.Reset()
		}
		if room := blockSize - q.tail.Len(); room > 0 {
			return room, nil
		}
		if !q.wasFull {
			q.wasFull = true
			q.file.pool.Full()
		}
		if !wait {
			return 0, errNoRoom
		}
		q.changed.Wait()
	}
	return 0, io.ErrClosedPipe
}

func (q *queue) end(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.err = err
	q.changed.Broadcast()
}

// Read returns as soon as there is one byte.
func (q *queue) Read(p []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	defer q.changed.Broadcast()
	for !q.closed {
		switch {
		case q.head.Len() > 0:
			return q.head.Read(p)
		case len(q.file.blocks) > 0:
			q.head.Grow(blockSize)
			block := q.head.AvailableBuffer()[:blockSize]
			if err := q.file.pop(block); err != nil {
				return 0, err
			}
			q.head.Write(block)
		case q.tail.Len() > 0:
			q.head.Reset()
			q.head, q.tail = q.tail, q.head
		case q.err != nil:
			return 0, q.err
		default:
			q.changed.Wait()
		}
	}
	return 0, io.ErrClosedPipe
}

// Close releases the disk space. It may be called during a Read.
func (q *queue) Close() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.file.discard()
	q.changed.Broadcast()
	return nil
}
