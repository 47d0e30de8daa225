package edgeproxy

import (
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// The gateway waits up to lateBody for the rest of an unread HTTP/1 request body before finishing the response. After
// that it closes the connection, but keeps reading for lingering so that a client that is still uploading gets the
// response instead of a reset.
const (
	lateBody  = 20 * time.Millisecond
	lingering = time.Second
)

// h2Buffer is the number of HTTP/2 response bytes that net/http buffers before a Write can block.
const h2Buffer = 4 << 10

// stallGuard limits how long a client may stall while sending or reading a body. It extends the deadline of the
// connection (HTTP/1) or stream (HTTP/2) before each read and write, so a transfer can take any time as long as it
// makes progress. It has no effect on writers without deadlines, as in tests.
//
// On HTTP/1, an expired deadline matters only during a write, so it is extended lazily and never cleared. On HTTP/2 it
// resets the stream immediately, so it is set only while a write may block.
type stallGuard struct {
	limit time.Duration
	h1    bool
	read  interface{ SetReadDeadline(time.Time) error }
	write interface{ SetWriteDeadline(time.Time) error }

	idle *idleContext // notified of progress; may be nil

	// armedWrite is when the write deadline was last extended, or zero if none is set. Only the goroutine that writes
	// the response uses it. On HTTP/1 it belongs to the connection and carries over to the next request.
	armedWrite *time.Time
	ownWrite   time.Time
	held       int // bytes written since the last flush

	expired atomic.Bool // writes were aborted, so the deadline must not be extended
	writing atomic.Bool // a write is in progress

	mu        sync.Mutex // guards the read state, because other goroutines may read the body
	armedRead time.Time
	hurried   bool // the read deadline is nearer than limit
	over      bool
	reading   bool // a read is in progress
	unread    bool // reads were aborted by endRead
	cut       bool // endRead interrupted a read in progress
}

func (s *stallGuard) init(w http.ResponseWriter, protoMajor int, limit time.Duration, of *conn.Session) {
	s.limit, s.h1, s.armedWrite = limit, protoMajor == 1, &s.ownWrite
	if s.h1 && of != nil {
		s.armedWrite = &of.ArmedWrite
	}
	s.read, _ = w.(interface{ SetReadDeadline(time.Time) error })
	s.write, _ = w.(interface{ SetWriteDeadline(time.Time) error })
}

// beforeWrite is called before n bytes are written, and before a flush with n = h2Buffer. After an error nothing may
// be written.
func (s *stallGuard) beforeWrite(n int) error {
	s.writing.Store(true)
	if s.held += n; s.h1 || s.held >= h2Buffer {
		s.armWrite()
	}
	if s.expired.Load() {
		s.writing.Store(false)
		return os.ErrDeadlineExceeded
	}
	return nil
}

// expire aborts the write in progress and rejects new writes until it is called with false. Any goroutine may call it.
func (s *stallGuard) expire(yes bool) {
	s.expired.Store(yes)
	if yes && s.write != nil && s.writing.Load() {
		_ = s.write.SetWriteDeadline(past) // fails on closed connections
	}
}

// past is a deadline that has already expired.
var past = time.Unix(1, 0)

// afterWrite is called after each write, and after a flush with flushed = true.
func (s *stallGuard) afterWrite(flushed bool) {
	s.idle.markActive()
	s.writing.Store(false)
	if flushed {
		s.held = 0
	}
	if !s.h1 && s.write != nil && !s.armedWrite.IsZero() {
		*s.armedWrite = time.Time{}
		_ = s.write.SetWriteDeadline(time.Time{}) // never fails
	}
}

// armWrite extends the write deadline. It skips most updates to save time, so the effective timeout is between 3/4 of
// the limit and the full limit.
func (s *stallGuard) armWrite() {
	if s.write == nil || s.expired.Load() {
		return
	}
	if now := time.Now(); now.Sub(*s.armedWrite) > s.limit/4 {
		*s.armedWrite = now
		_ = s.write.SetWriteDeadline(now.Add(s.limit)) // on failure, Write fails too
	}
}

// beforeRead extends the read deadline like armWrite, but by at most patience. The first HTTP/1 read may write a 100
// Continue, so it also renews the write deadline left by an earlier request. It returns false if reads were aborted.
func (s *stallGuard) beforeRead(first bool, patience time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unread || s.read == nil {
		return !s.unread
	}
	s.reading = true
	now := time.Now()
	if first && s.h1 && s.write != nil && !s.over {
		_ = s.write.SetWriteDeadline(now.Add(s.limit)) // on failure, Read fails too
	}
	if !s.over && (now.Sub(s.armedRead) > s.limit/4 || patience < s.limit) {
		s.armedRead, s.hurried = now, patience < s.limit
		_ = s.read.SetReadDeadline(now.Add(min(s.limit, patience))) // on failure, Read fails too
	}
	return true
}

// afterRead is called after each read of n bytes, and returns false if endRead ended it.
func (s *stallGuard) afterRead(n int) bool {
	if n > 0 {
		s.idle.markActive()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reading = false
	return !s.unread
}

// endRead aborts the read in progress and rejects new reads. Any goroutine may call it.
func (s *stallGuard) endRead() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unread, s.cut = true, s.cut || s.reading
	if s.reading && !s.over { // otherwise net/http's background read would treat the deadline as a disconnect
		_ = s.read.SetReadDeadline(past) // fails on closed connections
	}
}

// resetReadDeadline restores the full timeout if the minimum rate had shortened it.
func (s *stallGuard) resetReadDeadline() {
	if s.read == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.over && !s.unread && s.hurried {
		s.hurried = false
		s.armedRead = time.Now()
		_ = s.read.SetReadDeadline(s.armedRead.Add(s.limit)) // fails on closed connections
	}
}

// readEnded reports whether endRead was called.
func (s *stallGuard) readEnded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unread
}

// waitingForBody reports whether a read is waiting for the client, or was waiting when reads were aborted.
func (s *stallGuard) waitingForBody() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reading || s.cut
}

// bodyEnded clears the read deadline. net/http keeps reading in the background to detect disconnects, and would mistake
// an expired deadline for one.
func (s *stallGuard) bodyEnded() {
	if s.read == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.over {
		_ = s.read.SetReadDeadline(time.Time{}) // fails on closed connections
		s.armedRead, s.hurried = time.Time{}, false
	}
}

// abandon sets a final read deadline for a body that the handler left unread.
func (s *stallGuard) abandon(after time.Duration) {
	if s.read == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.over = true
	_ = s.read.SetReadDeadline(time.Now().Add(after)) // fails on closed connections
}
