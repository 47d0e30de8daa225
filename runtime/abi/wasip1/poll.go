package wasip1

import (
	"math"
	"time"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi/socket"
)

// Structure sizes and limits of poll_oneoff.
const (
	subscriptionSize = 48
	eventSize        = 32
	maxSubscriptions = 4096
)

// The types of events.
const (
	eventClock = iota
	eventRead
	eventWrite
)

// pollOneoff (in, out, nsubscriptions, result nevents) waits until a subscription is ready and writes an event for each
// ready one.
//
// Descriptors other than sockets are always ready, like regular files in POSIX. A read from standard input may
// therefore still block until the client sends data or the request is canceled.
func pollOneoff(s *System, m api.Memory, p []uint64) errno {
	n := uint32(p[2])
	if n == 0 || n > maxSubscriptions {
		return inval
	}
	in, ok := m.Read(uint32(p[0]), n*subscriptionSize)
	if !ok {
		return fault
	}
	out, ok := m.Read(uint32(p[1]), n*eventSize)
	if !ok || !m.WriteUint32Le(uint32(p[3]), 0) {
		return fault
	}
	var start times
	start[realtime], _ = now(realtime)
	start[monotonic], _ = now(monotonic)
	wait := int64(math.MaxInt64)
	var wake <-chan struct{}
	for i := range n {
		sub := in[i*subscriptionSize:][:subscriptionSize]
		switch sub[8] {
		case eventClock:
			left, _ := start.until(sub)
			wait = min(wait, left)
		case eventRead, eventWrite:
			if pending := s.pending(sub); pending != nil {
				wake = pending.Wake()
			} else {
				wait = 0
			}
		default:
			return inval
		}
	}
	if wake == nil && wait > 0 {
		s.config.Sleep(time.Duration(wait), nil)
		s.check()
	} else if wake != nil {
		wait = s.await(in, wait, start[monotonic], wake)
	}
	events := uint32(0)
	for i := range n {
		sub := in[i*subscriptionSize:][:subscriptionSize]
		if s.event(out[events*eventSize:][:eventSize], sub, &start, wait) {
			events++
		}
	}
	if !m.WriteUint32Le(uint32(p[3]), events) {
		return fault
	}
	return success
}

// await blocks until a subscribed socket is ready or the timeout expires. It returns the elapsed nanoseconds.
func (s *System) await(in []byte, most, start int64, wake <-chan struct{}) (waited int64) {
	for waited < most && !s.anySocketReady(in) {
		s.config.Sleep(time.Duration(most-waited), wake)
		s.check()
		t, _ := now(monotonic)
		waited = min(t-start, most)
	}
	return waited
}

// anySocketReady reports whether a socket among the subscriptions is ready.
func (s *System) anySocketReady(in []byte) bool {
	for ; len(in) > 0; in = in[subscriptionSize:] {
		if in[8] != eventClock && s.pending(in) == nil {
			return true
		}
	}
	return false
}

// pending returns a subscription's socket if it is not ready yet, and nil otherwise.
func (s *System) pending(sub []byte) *socket.Socket {
	d := s.at(uint64(le.Uint32(sub[16:])))
	if d == nil || d.kind != tcp {
		return nil
	}
	ready := false
	if sub[8] == eventRead {
		_, ready = d.socket.Readable()
	} else {
		_, ready = d.socket.Writable()
	}
	if ready {
		return nil
	}
	return d.socket
}

// times holds the clock readings at the start of a poll.
type times [monotonic + 1]int64

// until returns the nanoseconds until a clock subscription fires, or 0 if it is invalid.
func (t *times) until(sub []byte) (int64, errno) {
	const absolute = 1
	clock, timeout, flags := le.Uint32(sub[16:]), le.Uint64(sub[24:]), le.Uint16(sub[40:])
	if clock > monotonic || flags&^absolute != 0 {
		return 0, inval
	}
	left := int64(min(timeout, math.MaxInt64))
	if flags&absolute != 0 {
		left = max(0, left-t[clock])
	}
	return left, success
}

// event writes a subscription's event if it is ready, and reports whether it did.
func (s *System) event(out, sub []byte, start *times, waited int64) bool {
	var e errno
	var bytes uint64
	user, tag := le.Uint64(sub), sub[8]
	if tag != eventClock && s.pending(sub) != nil {
		return false
	}
	switch tag {
	case eventClock:
		var left int64
		if left, e = start.until(sub); left > waited {
			return false
		}
	case eventRead:
		bytes, e = s.readable(uint64(le.Uint32(sub[16:])))
	case eventWrite:
		if d, code := s.need(uint64(le.Uint32(sub[16:])), rightPoll); code != success {
			e = code
		} else if d.rights&rightWrite == 0 {
			e = badf
		} else if d.kind == tcp {
			n, _ := d.socket.Writable()
			bytes = uint64(n)
		} else {
			bytes = maxTransfer
		}
	default:
		return false // only possible if the guest's input and output lists overlap
	}
	clear(out)
	le.PutUint64(out, user)
	le.PutUint16(out[8:], uint16(e))
	out[10] = tag
	le.PutUint64(out[16:], bytes)
	return true
}

// readable returns the number of bytes available. For standard input the number is unknown, and it returns 1.
func (s *System) readable(fd uint64) (uint64, errno) {
	d, e := s.need(fd, rightPoll)
	switch {
	case e != success:
		return 0, e
	case d.rights&rightRead == 0:
		return 0, badf
	case d.kind == file:
		return uint64(max(0, d.info.Size()-d.offset)), success
	case d.kind == tcp:
		n, _ := d.socket.Readable()
		return uint64(n), success
	}
	return 1, success
}
