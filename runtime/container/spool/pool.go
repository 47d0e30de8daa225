// Package spool holds the bodies that pass between a container and a slow client, so that the container need not wait.
//
// A body keeps two blocks in memory, and the rest in a file without a name. The file is encrypted with a key that exists only
// in memory, so that nothing can be read from the disk afterwards. Running out of space is no error: the body then moves at
// its client's speed.
//
// ReadAhead starts one goroutine, which ends when the source and the reader have been closed.
package spool

import (
	"errors"
	"io"
	"os"
	"sync"
)

const (
	// MaxBody limits the disk space of one body.
	MaxBody = 256 << 20
	// maxTotal limits that of all bodies. They also get at most a fifth of the spare space.
	maxTotal = 4 << 30
)

// Pool shares a disk among bodies. Its methods are safe for concurrent use, and its exported fields are required.
type Pool struct {
	Disk Disk
	Full func() // is called once for each body that finds no more room

	mu      sync.Mutex // guards the fields below
	total   int64
	byOwner map[string]int64
}

// Disk returns the directory for the files, and the number of bytes that it can spare now.
type Disk func() (dir string, spare int64)

// reserve takes one block from the budget. An owner gets at most half, so that its clients leave room for those of others.
func (p *Pool) reserve(owner string) bool {
	_, spare := p.Disk()
	limit := min(maxTotal, spare/4)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.total+blockSize > limit || p.byOwner[owner]+blockSize > limit/2 {
		return false
	}
	if p.byOwner == nil {
		p.byOwner = map[string]int64{}
	}
	p.total += blockSize
	p.byOwner[owner] += blockSize
	return true
}

func (p *Pool) release(owner string, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.total -= bytes
	p.byOwner[owner] -= bytes
	if p.byOwner[owner] == 0 {
		delete(p.byOwner, owner)
	}
}

func (p *Pool) createFile() (*os.File, error) {
	dir, _ := p.Disk()
	f, err := os.CreateTemp(dir, ".spool-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Receive reads src until it ends or there is no more room. body then yields all of src, and must be closed. size is -1 if
// a part of src is still unread.
func (p *Pool) Receive(owner string, src io.Reader) (body io.ReadCloser, size int64, err error) {
	q := p.newQueue(owner)
	size, err = q.fill(src, false)
	q.end(io.EOF)
	switch err {
	case io.EOF:
		return q, size, nil
	case errNoRoom:
		return struct {
			io.Reader
			io.Closer
		}{io.MultiReader(q, src), q}, -1, nil
	}
	q.Close()
	return nil, 0, err
}
