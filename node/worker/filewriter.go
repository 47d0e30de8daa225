package worker

import (
	"cmp"
	"io"
	"net/http"
	"sync"
)

const (
	copyBufferBytes  = 32 << 10 // as in io.Copy
	batchBufferBytes = 48 << 10
	firstBatchBytes  = 16 << 10 // the header waits for the first batch
)

var (
	copyBuffers  = sync.Pool{New: func() any { return new([copyBufferBytes]byte) }}
	batchBuffers = sync.Pool{New: func() any { return new([batchBufferBytes]byte) }}
)

// batcher is implemented by the gateway's response writer. BeginBatch returns the number of bytes that can be written without
// blocking, which EndBatch then sends together. If it returns 0, there is no batch.
type batcher interface {
	BeginBatch() int
	EndBatch() error
}

// fileWriter is the ResponseWriter for http.ServeContent, which copies the body with ReadFrom.
type fileWriter struct{ http.ResponseWriter }

// ReadFrom implements io.ReaderFrom.
func (w fileWriter) ReadFrom(r io.Reader) (int64, error) {
	// For a short body, io.Copy allocates a buffer that just fits. A slow client would hold more with a batch or a pooled buffer.
	body, ok := r.(*io.LimitedReader)
	if !ok || body.N < copyBufferBytes {
		return io.Copy(w.ResponseWriter, r)
	}

	batched, err := w.copyInBatches(body)
	if err != nil || body.N == 0 {
		return batched, err
	}

	buf := copyBuffers.Get().(*[copyBufferBytes]byte)
	defer copyBuffers.Put(buf)
	n, err := io.CopyBuffer(w.ResponseWriter, body, buf[:])
	return batched + n, err
}

// copyInBatches copies the body if the response supports batches, and otherwise does nothing.
func (w fileWriter) copyInBatches(body *io.LimitedReader) (written int64, err error) {
	m, ok := w.ResponseWriter.(*meteredWriter) // any other writer may hold data back
	if !ok {
		return 0, nil
	}
	gateway, ok := m.ResponseWriter.(batcher)
	if !ok {
		return 0, nil
	}

	for limit := firstBatchBytes; body.N > 0 && err == nil; limit = batchBufferBytes {
		room := gateway.BeginBatch()
		if room == 0 {
			break
		}

		// The buffer is released before the batch waits for the client.
		buf := batchBuffers.Get().(*[batchBufferBytes]byte)
		n, readErr := body.Read(buf[:min(room, limit)])
		n, writeErr := m.Write(buf[:n])
		written += int64(n)
		batchBuffers.Put(buf)

		err = cmp.Or(gateway.EndBatch(), writeErr, readErr)
	}
	return written, err
}
