package peerlink

import "time"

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

// watchForQuiet starts the timer unless it is running, or the body has a known end.
func (s *stream) watchForQuiet() {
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
	if p.quiet.running = false; p.closed || s.Context().Err() != nil || s.ownLane() == nil {
		return
	}
	s.mu.Lock()
	hasDeadline := !s.writeDeadline.IsZero() // it could cut off a frame, and nobody would see the error
	s.mu.Unlock()
	if p.written-p.quiet.written < backlogCheckBytes && !hasDeadline {
		// After an error, the next Write fails too.
		if common := s.conn.lanes.joinCommon(commonLaneBytes); common != nil {
			_ = s.moveTo(common, time.Now())
		} else if p.quiet.askedAt != p.written { // a receiver skips only a few frames in a row
			p.quiet.askedAt = p.written
			_ = s.writeFrame(frameQuiet)
		}
	}
	s.watchForQuiet()
}
