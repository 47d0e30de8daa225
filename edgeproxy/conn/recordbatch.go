package conn

import (
	"cmp"
	"errors"
	"sync"
)

const (
	// maxPlaintextBytes is the plaintext that fits into one batch. The rest of the buffer is for the records' overhead.
	maxPlaintextBytes = recordBufferBytes - 1<<10

	// recordBufferBytes is all that a slow client holds of a batch. Without batches, it holds a copy buffer of 32 KiB and a
	// record of 16 KiB.
	recordBufferBytes = 48 << 10

	// maxLateBytes limits what may join a batch that is being sent. TLS writes only alerts and key updates then.
	maxLateBytes = 512
)

var (
	errTooManyLateRecords = errors.New("the client requested too many TLS key updates without reading")

	recordBuffers = sync.Pool{New: func() any { return new([recordBufferBytes]byte) }}
)

// recordBatch collects TLS records for one system call. Package crypto/tls makes a call for each record.
type recordBatch struct {
	mu      sync.Mutex // not held while sending, so that closing the TLS connection does not wait for a slow client
	open    bool
	storage *[recordBufferBytes]byte // nil while the batch is empty
	data    []byte
	limit   int   // maximum length of data while it is being sent, and 0 before
	err     error // TLS counts the records of a failed batch as sent, so nothing may follow them
}

// add takes p if a batch is open.
func (b *recordBatch) add(p []byte) (taken bool, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.limit > 0 && len(b.data)+len(p) > b.limit {
		b.err = errTooManyLateRecords
	}
	if !b.open || b.err != nil {
		return false, b.err
	}

	if b.storage == nil {
		b.storage = recordBuffers.Get().(*[recordBufferBytes]byte)
		b.data = b.storage[:0]
	}
	b.data = append(b.data, p...)
	return true, nil
}

// BeginBatch makes writes collect in memory, without blocking, until the same goroutine calls EndBatch. It returns the number
// of bytes that the caller may write to the TLS connection.
func (c *Conn) BeginBatch() int {
	c.records.mu.Lock()
	defer c.records.mu.Unlock()
	c.records.open = true
	return maxPlaintextBytes
}

// EndBatch sends the batch, or discards it if abort is not nil. It returns the number of bytes that it did not send. After an
// error, all writes fail.
func (c *Conn) EndBatch(abort error) (unsent int, err error) {
	b := &c.records
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = cmp.Or(b.err, abort)
	b.limit = len(b.data) + maxLateBytes

	sent := 0
	for sent < len(b.data) && b.err == nil {
		rest := b.data[sent:]
		b.mu.Unlock()
		n, err := c.response.write(c.Conn, rest)
		b.mu.Lock()
		sent += n
		b.err = cmp.Or(b.err, err)
	}
	unsent = len(b.data) - sent

	if b.storage != nil {
		recordBuffers.Put(b.storage)
	}
	b.open, b.limit = false, 0
	b.storage, b.data = nil, nil
	return unsent, b.err
}
