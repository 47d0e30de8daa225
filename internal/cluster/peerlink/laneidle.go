package peerlink

import (
	"time"

	"github.com/quic-go/quic-go"
)

// A WebSocket or an event stream can stay open for days after a burst has given it a lane. Its window would be missing from
// the receiver's budget all that time, so a stream that has become quiet moves to the common lane.

// quietLaneInterval is how long a stream may send less than backlogCheckBytes before it gives up its lane.
const quietLaneInterval = 10 * time.Second

// quietWatch is the state of a stream's timer. It belongs to the writer.
type quietWatch struct {
	running bool
	written int64 // at the last check
	askedAt int64 // bytes written when the last quiet frame was sent
}

// moveToCommonLaneWhenQuiet starts the timer unless it is running, or the body has a known end.
func (s *stream) moveToCommonLaneWhenQuiet() {
	if w := &s.send.quiet; !w.running && s.send.declared == 0 {
		w.running, w.written = true, s.send.written
		time.AfterFunc(quietLaneInterval, s.leaveLaneIfQuiet)
	}
}

func (s *stream) leaveLaneIfQuiet() {
	if !s.writeMu.TryLock() { // a write is waiting for the receiver
		time.AfterFunc(quietLaneInterval, s.leaveLaneIfQuiet)
		return
	}
	defer s.writeMu.Unlock()
	p := &s.send
	p.quiet.running = false
	if p.closed || s.Context().Err() != nil || s.ownLane() == nil {
		return
	}
	s.mu.Lock()
	expired := !s.writeDeadline.IsZero() && time.Until(s.writeDeadline) < time.Second
	s.mu.Unlock()
	if p.written-p.quiet.written < backlogCheckBytes && !expired {
		if err := s.moveToCommonLane(); err != nil { // a part of the frame may have been sent
			s.CancelWrite(quic.StreamErrorCode(ResetCanceled))
			return
		}
	}
	s.moveToCommonLaneWhenQuiet()
}

// moveToCommonLane asks the receiver to open the common lane if there is none.
func (s *stream) moveToCommonLane() error {
	if common := s.conn.lanes.joinCommon(commonLaneBytes); common != nil {
		if err := s.moveTo(common, time.Now()); err != nil || s.ownLane() != nil {
			return err
		}
		return s.writeFrame(frameQuiet) // the receiver sees the new stream only once it has data
	}
	if s.send.quiet.askedAt == s.send.written { // a receiver skips only a few frames in a row
		return nil
	}
	s.send.quiet.askedAt = s.send.written
	return s.writeFrame(frameQuiet)
}
