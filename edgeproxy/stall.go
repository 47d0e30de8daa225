package edgeproxy

import (
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// The gateway waits up to unreadBodyTimeout for the rest of an unread HTTP/1 request body before finishing the
// response. After that it closes the connection, but keeps reading for lingerTimeout so that a client that is
// still uploading gets the response instead of a reset.
const (
	unreadBodyTimeout = 20 * time.Millisecond
	lingerTimeout     = time.Second
)

// http2WriteBufferBytes is the number of HTTP/2 response bytes that net/http buffers before a Write can block.
const http2WriteBufferBytes = 4 << 10

// stallGuard limits how long a client may stall while sending or reading a body. It extends the deadline of the
// connection (HTTP/1) or stream (HTTP/2) before each read and write, so a transfer can take any time as long as it
// makes progress. It has no effect on writers without deadlines, as in tests.
//
// On HTTP/1, an expired deadline matters only during a write, so it is extended lazily and never cleared. On HTTP/2 it
// resets the stream immediately, so it is set only while a write may block.
type stallGuard struct {
	timeout        time.Duration
	isHTTP1        bool
	readDeadliner  interface{ SetReadDeadline(time.Time) error }
	writeDeadliner interface{ SetWriteDeadline(time.Time) error }

	idleCtx *idleContext // notified of progress; may be nil

	// writeDeadlineSetAt is when the write deadline was last extended, or zero if none is set. Only the goroutine
	// that writes the response uses it. On HTTP/1 it belongs to the connection and carries over to the next
	// request.
	writeDeadlineSetAt    *time.Time
	ownWriteDeadlineSetAt time.Time
	unflushedBytes        int // bytes written since the last flush

	writesAborted atomic.Bool // writes were aborted, so the deadline must not be extended
	writing       atomic.Bool // a write is in progress

	mu                    sync.Mutex // guards the read state, because other goroutines may read the body
	readDeadlineSetAt     time.Time
	readDeadlineShortened bool // the read deadline is sooner than the full timeout
	bodyLeftUnread        bool
	reading               bool // a read is in progress
	readsAborted          bool // reads were aborted by abortReads
	readInterrupted       bool // abortReads interrupted a read in progress
}

func (s *stallGuard) init(w http.ResponseWriter, protoMajor int, limit time.Duration, of *conn.Session) {
	s.timeout, s.isHTTP1, s.writeDeadlineSetAt = limit, protoMajor == 1, &s.ownWriteDeadlineSetAt
	if s.isHTTP1 && of != nil {
		s.writeDeadlineSetAt = &of.ArmedWrite
	}
	s.readDeadliner, _ = w.(interface{ SetReadDeadline(time.Time) error })
	s.writeDeadliner, _ = w.(interface{ SetWriteDeadline(time.Time) error })
}

// beforeWrite is called before n bytes are written, and before a flush with n = http2WriteBufferBytes. After an
// error nothing may be written.
func (s *stallGuard) beforeWrite(n int) error {
	s.idleCtx.markWaiting()
	s.writing.Store(true)
	s.unflushedBytes += n
	if s.isHTTP1 || s.unflushedBytes >= http2WriteBufferBytes {
		s.extendWriteDeadline()
	}
	if s.writesAborted.Load() {
		s.writing.Store(false)
		return os.ErrDeadlineExceeded
	}
	return nil
}

// setWritesAborted aborts the write in progress and rejects new writes until it is called with false. Any
// goroutine may call it.
func (s *stallGuard) setWritesAborted(yes bool) {
	s.writesAborted.Store(yes)
	if yes && s.writeDeadliner != nil && s.writing.Load() {
		_ = s.writeDeadliner.SetWriteDeadline(expiredDeadline) // fails on closed connections
	}
}

// expiredDeadline is a deadline that has already expired.
var expiredDeadline = time.Unix(1, 0)

// afterWrite is called after each write, and after a flush with flushed = true.
func (s *stallGuard) afterWrite(flushed bool) {
	s.idleCtx.markActive()
	s.writing.Store(false)
	if flushed {
		s.unflushedBytes = 0
	}
	if !s.isHTTP1 && s.writeDeadliner != nil && !s.writeDeadlineSetAt.IsZero() {
		*s.writeDeadlineSetAt = time.Time{}
		_ = s.writeDeadliner.SetWriteDeadline(time.Time{}) // never fails
	}
}

// extendWriteDeadline extends the write deadline. It skips most updates to save time, so the effective timeout is
// between 3/4 of the limit and the full limit.
func (s *stallGuard) extendWriteDeadline() {
	if s.writeDeadliner == nil || s.writesAborted.Load() {
		return
	}
	if now := time.Now(); now.Sub(*s.writeDeadlineSetAt) > s.timeout/4 {
		*s.writeDeadlineSetAt = now
		_ = s.writeDeadliner.SetWriteDeadline(now.Add(s.timeout)) // on failure, Write fails too
	}
}

// beforeRead extends the read deadline like extendWriteDeadline, but by at most maxWait. The first HTTP/1 read may
// write a 100 Continue, so it also renews the write deadline left by an earlier request. It returns false if reads were
// aborted.
func (s *stallGuard) beforeRead(first bool, maxWait time.Duration) bool {
	s.idleCtx.markWaiting()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.readsAborted || s.readDeadliner == nil {
		return !s.readsAborted
	}

	s.reading = true
	now := time.Now()
	mayWriteContinue := first && s.isHTTP1
	if mayWriteContinue && s.writeDeadliner != nil && !s.bodyLeftUnread {
		_ = s.writeDeadliner.SetWriteDeadline(now.Add(s.timeout)) // on failure, Read fails too
	}
	if !s.bodyLeftUnread && (now.Sub(s.readDeadlineSetAt) > s.timeout/4 || maxWait < s.timeout) {
		s.readDeadlineSetAt, s.readDeadlineShortened = now, maxWait < s.timeout
		_ = s.readDeadliner.SetReadDeadline(now.Add(min(s.timeout, maxWait))) // on failure, Read fails too
	}
	return true
}

// afterRead is called after each read of n bytes, and returns false if abortReads interrupted that read.
func (s *stallGuard) afterRead(n int) bool {
	if n > 0 {
		s.idleCtx.markActive()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reading = false
	return !s.readsAborted
}

// abortReads aborts the read in progress and rejects new reads. Any goroutine may call it.
func (s *stallGuard) abortReads() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readsAborted, s.readInterrupted = true, s.readInterrupted || s.reading
	if s.reading && !s.bodyLeftUnread { // otherwise net/http's background read would treat the deadline as a disconnect
		_ = s.readDeadliner.SetReadDeadline(expiredDeadline) // fails on closed connections
	}
}

// resetReadDeadline restores the full timeout if the minimum rate had shortened it.
func (s *stallGuard) resetReadDeadline() {
	if s.readDeadliner == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.bodyLeftUnread && !s.readsAborted && s.readDeadlineShortened {
		s.readDeadlineShortened = false
		s.readDeadlineSetAt = time.Now()
		_ = s.readDeadliner.SetReadDeadline(s.readDeadlineSetAt.Add(s.timeout)) // fails on closed connections
	}
}

// wasReadAborted reports whether abortReads was called.
func (s *stallGuard) wasReadAborted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.readsAborted
}

// waitingForBody reports whether a read is waiting for the client, or was waiting when reads were aborted.
func (s *stallGuard) waitingForBody() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reading || s.readInterrupted
}

// clearReadDeadline clears the read deadline. net/http keeps reading in the background to detect disconnects, and
// would mistake an expired deadline for one.
func (s *stallGuard) clearReadDeadline() {
	if s.readDeadliner == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.bodyLeftUnread {
		_ = s.readDeadliner.SetReadDeadline(time.Time{}) // fails on closed connections
		s.readDeadlineSetAt, s.readDeadlineShortened = time.Time{}, false
	}
}

// setFinalReadDeadline sets a final read deadline for a body that the handler left unread.
func (s *stallGuard) setFinalReadDeadline(after time.Duration) {
	if s.readDeadliner == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bodyLeftUnread = true
	_ = s.readDeadliner.SetReadDeadline(time.Now().Add(after)) // fails on closed connections
}

// clearFinalReadDeadline is for a body that has ended after all. If another goroutine had just read its end, the deadline would
// expire in net/http's background read, and that cancels every later request on the connection.
func (s *stallGuard) clearFinalReadDeadline() {
	if s.readDeadliner != nil {
		_ = s.readDeadliner.SetReadDeadline(time.Time{}) // fails on closed connections
	}
}
