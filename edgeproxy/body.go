package edgeproxy

import (
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// maxReplay is the number of request body bytes buffered for a retry on another node.
const maxReplay = 64 << 10

// body is a replayable request body. Each attempt reads it from the start through its own bodyView. Data read by
// earlier attempts is buffered up to maxReplay.
type body struct {
	src     io.Reader // the server's body, which the server closes
	stall   *stallGuard
	budget  *conn.FrameBudget // the connection's HTTP/2 frame budget, or nil
	chunked bool              // the length is unknown
	trailer http.Header       // filled when src reaches EOF; shared with derived requests

	size atomic.Int64 // bytes read from src
	keep atomic.Bool  // buffer for retries; cleared when the response begins
	fail atomic.Pointer[error]

	first func() // optional; called before the first read of src

	rate int64 // minimum bytes per second until the response begins; negative disables the check

	mu     sync.Mutex // held while src is read; guards the rest
	waited time.Duration
	kept   []byte // replay buffer; nil once it has been discarded
	ended  bool
}

// bodyState determines whether a body can be replayed.
type bodyState uint8

const (
	bodyUntouched bodyState = iota // nothing was read, or there is no body
	bodyKept                       // everything read so far is buffered
	bodyGone                       // the body outgrew the replay buffer
	bodyFailed                     // the upload stalled or was cut short
)

// An unread request body is drained up to these sizes so that the connection can be reused. Otherwise net/http would
// close the connection without notice, or parse the rest as the next request. Closing every such connection made 52 of
// 33,860 POSTs fail. The limit for chunked bodies is lower because one-byte chunks are expensive to read.
const (
	maxUnread       = 256 << 10
	maxUnreadChunks = 16 << 10
)

var (
	errBodyGone = errors.New("the request body was already sent and is too large to replay")
	errBodyLeft = errors.New("the request has finished")
)

func newBody(r *http.Request, s *stallGuard, rate int64) *body {
	cleanTrailer(r.Trailer)
	b := &body{src: r.Body, stall: s, chunked: r.ContentLength < 0, trailer: r.Trailer, rate: rate}
	b.keep.Store(true)
	return b
}

// state may be called while the goroutine of a failed attempt is still reading.
func (b *body) state() bodyState {
	switch {
	case b == nil:
		return bodyUntouched
	case b.fail.Load() != nil:
		return bodyFailed
	case b.size.Load() == 0:
		return bodyUntouched
	case b.size.Load() <= maxReplay:
		return bodyKept
	}
	return bodyGone
}

// err returns the error that interrupted the upload, or nil.
func (b *body) err() error {
	if b == nil {
		return nil
	}
	if e := b.fail.Load(); e != nil {
		return *e
	}
	return nil
}

// stopBuffering is called once no more retries are possible.
func (b *body) stopBuffering() {
	if b != nil {
		b.keep.Store(false)
		b.stall.resetReadDeadline()
	}
}

// view returns a reader that starts at the beginning of the body, or http.NoBody if b is nil. Closing the reader does
// not close the body.
func (b *body) view() io.ReadCloser {
	if b == nil {
		return http.NoBody
	}
	return &bodyView{body: b}
}

// bodyView reads the body for a single attempt.
type bodyView struct {
	body   *body
	off    int64 // guarded by body.mu
	closed atomic.Bool
}

// Read blocks while another view is reading.
func (v *bodyView) Read(p []byte) (int, error) {
	b := v.body
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case v.closed.Load():
		return 0, http.ErrBodyReadAfterClose
	case v.off < int64(len(b.kept)):
		n := copy(p, b.kept[v.off:])
		v.off += int64(n)
		return n, nil
	case v.off != b.size.Load():
		return 0, errBodyGone
	}
	n, err := b.readLocked(p)
	v.off += int64(n)
	return n, err
}

// Close makes future reads of this view fail. It does not interrupt a Read in progress.
func (v *bodyView) Close() error {
	v.closed.Store(true)
	return nil
}

func (b *body) readLocked(p []byte) (int, error) {
	if err := b.err(); err != nil {
		return 0, err
	}
	if b.ended {
		return 0, io.EOF
	}
	if b.first != nil {
		b.first()
		b.first = nil
	}
	began := time.Now()
	if !b.stall.beforeRead(b.size.Load() == 0, b.readTimeout()) {
		return 0, os.ErrDeadlineExceeded
	}
	n, err := b.src.Read(p)
	timely := b.stall.afterRead(n)
	b.waited += time.Since(began)
	b.budget.Refund(n)
	if size := b.size.Add(int64(n)); size <= maxReplay && b.keep.Load() {
		b.kept = append(b.kept, p[:n]...)
	} else {
		b.kept = nil
	}
	switch {
	case err == io.EOF:
		b.ended = true
		b.stall.bodyEnded()
		cleanTrailer(b.trailer)
	case errors.Is(err, os.ErrDeadlineExceeded) && !timely: // we aborted the read, so the client is not at fault
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errBodyStalled
		b.fail.Store(&err)
	case err != nil:
		err = errBodyBroken
		b.fail.Store(&err)
	}
	return n, err
}

// readTimeout returns how long the next read may take. It enforces the minimum rate, because a client that trickles
// bytes could otherwise occupy a function forever. The rate no longer applies once the response has begun, since the
// exchange may be interactive.
func (b *body) readTimeout() time.Duration {
	if b.rate < 0 || !b.keep.Load() {
		return b.stall.limit
	}
	earned := time.Duration(float64(b.size.Load()) / float64(b.rate) * float64(time.Second))
	return max(0, b.stall.limit+earned-b.waited)
}

// drain discards the rest of the body and reports whether it reached EOF. Other readers get an error from now on.
func (b *body) drain() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.ended && b.fail.CompareAndSwap(nil, &errBodyLeft) {
		most := int64(maxUnread)
		if b.chunked {
			most = maxUnreadChunks
		}
		_, err := io.CopyN(io.Discard, b.src, most)
		b.ended = err == io.EOF
	}
	return b.ended
}

// awaitRead waits until no Read is in progress.
func (b *body) awaitRead() {
	b.mu.Lock()
	defer b.mu.Unlock()
}

// atEnd reports whether the body was read to EOF. It does not wait for a Read in progress.
func (b *body) atEnd() bool {
	if b == nil {
		return true
	}
	if !b.mu.TryLock() {
		return false
	}
	defer b.mu.Unlock()
	return b.ended
}
