package edgeproxy

import (
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/sys/flow"
)

// maxReplayBufferBytes is the number of request body bytes buffered for a retry on another node. It must cover what
// the mesh sends before a peer accepts. See earlyupload.go for larger bodies.
const maxReplayBufferBytes = 64 << 10

// replayableBody is a request body that can be sent again on a retry. Each attempt reads it from the start through
// its own attemptBodyReader. Data read by earlier attempts is buffered up to replayLimit.
type replayableBody struct {
	src         io.Reader // the client's request body; the HTTP server closes it
	stallGuard  *stallGuard
	frameBudget *conn.FrameBudget // the connection's HTTP/2 frame budget, or nil
	chunked     bool              // the body has no Content-Length

	// declaredTrailer is a copy of the request's trailers from before the first read. It is never modified.
	declaredTrailer http.Header

	bytesRead          atomic.Int64 // bytes read from src
	bufferingForReplay atomic.Bool  // buffer for retries; cleared when the response begins
	readErr            atomic.Pointer[error]

	beforeFirstRead func() // optional; called before the first read of src

	minBytesPerSecond int64 // minimum bytes per second until the response begins; negative disables the check

	earlyLimit atomic.Int64 // raises the size of the replay buffer until a peer accepts; otherwise 0

	bufferMu     sync.Mutex         // guards the next three fields; never held while src is read
	replayBuffer []byte             // nil once it has been discarded
	reservation  *flow.Account      // pays for a replay buffer above maxReplayBufferBytes; may be nil
	frontReader  *attemptBodyReader // the last one to read src

	mu          sync.Mutex // held while src is read; guards the rest
	timeInReads time.Duration
	reachedEOF  bool
	trailer     http.Header // the request's trailers, which src fills at EOF
}

// bodyState says how much of a request body was read, which determines whether the request can be retried.
type bodyState uint8

const (
	bodyUnread           bodyState = iota // nothing was read, or there is no body
	bodyBuffered                          // everything read so far is buffered
	bodyTooLargeToReplay                  // the body outgrew the replay buffer
	bodyFailed                            // the upload stalled or was cut short
)

// An unread request body is drained up to these sizes so that the connection can be reused. Otherwise net/http would
// close the connection without notice, or parse the rest as the next request. Closing every such connection made 52 of
// 33,860 POSTs fail. The limit for chunked bodies is lower because one-byte chunks are expensive to read.
const (
	maxBodyDrainBytes    = 256 << 10
	maxChunkedDrainBytes = 16 << 10
)

var (
	errBodyNotReplayable = errors.New("the request body was already sent and is too large to replay")
	errRequestFinished   = errors.New("cannot read the body of a request that has already finished")
)

func newReplayableBody(r *http.Request, s *stallGuard, rate int64) *replayableBody {
	stripForbiddenRequestTrailers(r.Trailer)
	b := &replayableBody{
		src:               r.Body,
		stallGuard:        s,
		chunked:           r.ContentLength < 0,
		trailer:           r.Trailer,
		minBytesPerSecond: rate,
	}
	b.declaredTrailer = r.Trailer.Clone()
	b.bufferingForReplay.Store(true)
	return b
}

// state reports whether the body can be replayed. It may be called while the goroutine of a failed attempt is
// still reading.
func (b *replayableBody) state() bodyState {
	switch {
	case b == nil:
		return bodyUnread
	case b.readErr.Load() != nil:
		return bodyFailed
	case b.bytesRead.Load() == 0:
		return bodyUnread
	case b.bytesRead.Load() <= b.replayLimit():
		return bodyBuffered
	}
	return bodyTooLargeToReplay
}

// err returns the error that interrupted the upload, or nil.
func (b *replayableBody) err() error {
	if b == nil {
		return nil
	}
	if e := b.readErr.Load(); e != nil {
		return *e
	}
	return nil
}

// stopBuffering stops saving the body for replay. It is called once no more retries are possible.
func (b *replayableBody) stopBuffering() {
	if b != nil {
		b.bufferingForReplay.Store(false)
		b.stallGuard.resetReadDeadline()
	}
}

// newReader returns a reader that starts at the beginning of the body, or http.NoBody if b is nil. Closing the
// reader does not close the body. At EOF it copies the request's trailers into trailer, unless that is nil.
func (b *replayableBody) newReader(trailer http.Header) io.ReadCloser {
	if b == nil {
		return http.NoBody
	}
	return &attemptBodyReader{body: b, trailer: trailer}
}

// attemptBodyReader reads the body for a single attempt.
type attemptBodyReader struct {
	body    *replayableBody
	off     int64 // used only by Read
	closed  atomic.Bool
	trailer http.Header // the attempt's trailers, or nil
}

// Read returns buffered data at once. The reader of a refused attempt may still be waiting for the client, which in turn
// may be waiting for a reply to that data. Beyond the buffer, Read blocks while another attempt is reading.
func (v *attemptBodyReader) Read(p []byte) (int, error) {
	if n, err := v.replay(p); n > 0 || err != nil {
		return n, err
	}
	b := v.body
	b.mu.Lock()
	defer b.mu.Unlock()
	if n, err := v.replay(p); n > 0 || err != nil {
		return n, err
	}
	if v.off != b.bytesRead.Load() {
		return 0, errBodyNotReplayable
	}
	b.setFrontReader(v)
	n, err := b.readLocked(p)
	v.off += int64(n)
	if err == io.EOF && v.trailer != nil {
		for name, values := range b.trailer {
			// Only the attempt's first reader to reach EOF may write, because its caller then reads the map.
			if !slices.Equal(v.trailer[name], values) {
				v.trailer[name] = values
			}
		}
	}
	return n, err
}

// replay reads from the replay buffer. It returns 0 and no error at the end of the buffer.
func (v *attemptBodyReader) replay(p []byte) (n int, err error) {
	if v.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	b := v.body
	b.bufferMu.Lock()
	defer b.bufferMu.Unlock()
	if v.off < int64(len(b.replayBuffer)) {
		n = copy(p, b.replayBuffer[v.off:])
		v.off += int64(n)
	}
	return n, nil
}

// Close makes future reads from this reader fail. It does not interrupt a Read in progress.
func (v *attemptBodyReader) Close() error {
	v.closed.Store(true)
	return nil
}

// readLocked reads from the client, and keeps a copy for retries while that is possible. The caller holds b.mu.
func (b *replayableBody) readLocked(p []byte) (int, error) {
	if err := b.err(); err != nil {
		return 0, err
	}
	if b.reachedEOF {
		return 0, io.EOF
	}

	if b.beforeFirstRead != nil {
		b.beforeFirstRead()
		b.beforeFirstRead = nil
	}

	// A read that began before the response may belong to a refused attempt, and the current attempt needs its data.
	began, buffering, limit := time.Now(), b.bufferingForReplay.Load(), b.replayLimit()

	// The first read may write a 100 Continue, which needs a deadline too. beforeRead fails once reads have been aborted.
	if !b.stallGuard.beforeRead(b.bytesRead.Load() == 0, b.readTimeout()) {
		return 0, os.ErrDeadlineExceeded
	}
	n, err := b.src.Read(p)
	notAborted := b.stallGuard.afterRead(n)
	b.timeInReads += time.Since(began)
	b.frameBudget.Refund(n) // useful data does not count as a flood of HTTP/2 frames

	// A retry starts at the first byte, so a buffer with a gap is useless.
	b.bufferMu.Lock()
	size := b.bytesRead.Add(int64(n))
	if buffering && size <= max(limit, b.replayLimit()) && size == int64(len(b.replayBuffer)+n) {
		b.replayBuffer = append(b.replayBuffer, p[:n]...)
	} else {
		b.replayBuffer = nil
	}
	b.bufferMu.Unlock()

	switch {
	case err == io.EOF:
		b.reachedEOF = true

		// net/http keeps reading to detect a disconnect, and would mistake an expired deadline for one.
		b.stallGuard.clearReadDeadline()
		stripForbiddenRequestTrailers(b.trailer)
	case errors.Is(err, os.ErrDeadlineExceeded) && !notAborted: // we aborted the read, so the client is not at fault
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errBodyStalled
		b.readErr.Store(&err)
	case err != nil:
		err = errBodyTruncated
		b.readErr.Store(&err)
	}
	return n, err
}

// readTimeout returns how long the next read may take. It enforces the minimum rate, because a client that trickles
// bytes could otherwise occupy a function forever. The rate no longer applies once the response has begun, since the
// exchange may be interactive.
func (b *replayableBody) readTimeout() time.Duration {
	if b.minBytesPerSecond < 0 || !b.bufferingForReplay.Load() {
		return b.stallGuard.timeout
	}
	earned := time.Duration(float64(b.bytesRead.Load()) / float64(b.minBytesPerSecond) * float64(time.Second))
	return max(0, b.stallGuard.timeout+earned-b.timeInReads)
}

// drain discards the rest of the body and reports whether it reached EOF. Other readers get an error from now on.
func (b *replayableBody) drain() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.reachedEOF && b.readErr.CompareAndSwap(nil, &errRequestFinished) {
		limit := int64(maxBodyDrainBytes)
		if b.chunked {
			limit = maxChunkedDrainBytes
		}
		_, err := io.CopyN(io.Discard, b.src, limit)
		b.reachedEOF = err == io.EOF
	}
	return b.reachedEOF
}

// waitForPendingRead waits until no Read is in progress.
func (b *replayableBody) waitForPendingRead() {
	b.mu.Lock()
	defer b.mu.Unlock()
}

// atEOF reports whether the body was read to EOF. It does not wait for a Read in progress.
func (b *replayableBody) atEOF() bool {
	if b == nil {
		return true
	}
	if !b.mu.TryLock() {
		return false
	}
	defer b.mu.Unlock()
	return b.reachedEOF
}
