package mailbox

import (
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// channel is the state of a stream between a caller and a Durable Object, on either side. The mailbox's mutex guards it.
type channel struct {
	peer     Peer      // nil while the output gate holds the first frame
	opening  FrameKind // the kind of the first frame
	incoming bool      // this is the object's side
	started  bool      // the object has taken the call
	answered bool      // the guest has sent something
	socket   bool
	ended    bool // either side has sent its last frame

	handshake bool // the caller has asked for a WebSocket, and the object has not answered
	abandoned bool // the caller has left during the handshake, which the guest learns when it answers

	// Frames are parked until the object has taken the call, and until the guest has accepted a socket or joined it.
	parking bool
	parked  []Frame

	unread    int // cost of the frames that the peer has not acknowledged
	consumed  int // cost of the frames that this side has yet to acknowledge
	paused    bool
	wantsRoom bool

	hibernatable *hibernatable
}

const noMemoryReason = "the node has no memory for the message"

// Deliver implements Peer.
func (s *stream) Deliver(f Frame) {
	s.forwardMu.Lock()
	defer s.forwardMu.Unlock()
	if s.forward != nil {
		s.forward.Deliver(f)
		return
	}
	m, ch := s.mailbox, s.channel
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case ch.ended:
		return
	case f.Kind == FrameAck:
		ch.unread -= f.Code
		if ch.wantsRoom && ch.unread <= callWindow/2 {
			ch.wantsRoom = false
			s.postLocked(kindWritable, "")
		}
		return
	case ch.hibernatable != nil && !ch.parking && s.respondAutomaticallyLocked(f):
		return
	}
	if f.Kind != FrameClose && !m.config.Messages.Reserve(int64(f.cost())) {
		f = CloseFrame(websocket.CloseOverloaded, noMemoryReason)
		ch.peer.Deliver(f)
	}
	ch.ended = f.Ends()
	if ch.parking {
		ch.parked = append(ch.parked, f)
		return
	}
	s.postFrameLocked(f)
	if f.Kind == FrameUpgrade {
		ch.socket, ch.parking = true, true
	}
}

// reservedFor returns the memory that Deliver has reserved for a frame.
func reservedFor(f Frame) int {
	if f.Kind == FrameClose {
		return 0
	}
	return f.cost()
}

func (s *stream) postFrameLocked(f Frame) {
	if s.channel.handshake && f.Kind == FrameClose {
		s.channel.abandoned = true
		return
	}
	e := event{kind: kindBytes, handle: s.handle, requestID: s.requestID, stream: s, cost: reservedFor(f), final: f.Ends()}
	switch {
	case f.Kind == FrameClose:
		e.kind, e.data = kindClose, closeData(f.Code, string(f.Data))
	case f.Kind == FrameLast:
		e.kind, e.data = kindLast, f.payload()
	case f.Text:
		e.kind, e.data = kindText, f.payload()
	default:
		e.data = f.Data
	}
	s.mailbox.postLocked(e)
}

func (s *stream) unparkLocked() {
	ch := s.channel
	for _, f := range ch.parked {
		if ch.hibernatable != nil && s.respondAutomaticallyLocked(f) {
			s.mailbox.config.Messages.Release(int64(f.cost()))
			continue
		}
		s.postFrameLocked(f)
	}
	ch.parking, ch.parked = false, nil
}

// consumeLocked is called when the guest takes an event of a channel.
func (s *stream) consumeLocked(e event) {
	m, ch := s.mailbox, s.channel
	m.config.Messages.Release(int64(e.cost))
	if ch.socket && ch.incoming && e.kind != kindClose {
		m.bytesIn.Add(int64(e.cost - Frame{}.cost()))
	}
	if ch.incoming { // a constructor may receive answers to its own calls, and still fail every time
		m.object.tookEvent = true
	}
	switch {
	case ch.incoming && !ch.started:
		ch.started = true
		if observer, ok := ch.peer.(StartObserver); ok {
			observer.Started()
		}
		if !m.runsWorkflow() { // its steps count instead
			m.calls.Add(1)
		}
		m.object.admission.begin(s)
		s.unparkLocked()
	case e.final:
		m.removeLocked(s)
	default:
		s.acknowledgeLocked(e.cost)
	}
}

func (s *stream) acknowledgeLocked(cost int) {
	ch := s.channel
	ch.consumed += cost
	if ch.consumed >= ackThreshold && !ch.paused && !ch.ended {
		ch.peer.Deliver(Frame{Kind: FrameAck, Code: ch.consumed})
		ch.consumed = 0
	}
}

// sendFrame sends a frame of the guest, once the output gate lets it pass.
func (s *stream) sendFrame(f Frame) websocket.SendResult { return s.sendSharedFrame(f, false) }

// sendSharedFrame is sendFrame for data that may be shared with the previous output, which has paid for it in the gate.
func (s *stream) sendSharedFrame(f Frame, shared bool) websocket.SendResult {
	m, ch := s.mailbox, s.channel
	if f.Kind != FrameClose {
		m.beforeWrite()
	}
	m.mu.Lock()
	ch.handshake = false
	if ch.abandoned {
		defer m.mu.Unlock()
		return s.answerAbandonedLocked(f)
	}
	if ch.ended {
		m.mu.Unlock()
		return websocket.Closed
	}
	// Later parts of a body and the messages of sockets need no new proof of leadership.
	check := NoCheck
	if !ch.socket && (ch.opening != FrameFetch || !ch.answered) {
		check = CheckProof
	}
	result, tellGuest := websocket.Sent, ch.socket
	switch {
	case f.Kind == FrameClose:
	case len(f.Data) > websocket.MaxMessage:
		f, result, tellGuest = CloseFrame(websocket.CloseTooLarge, "a message is larger than 32 MiB"), websocket.Closed, true
	case ch.unread > maxUnread:
		f, result, tellGuest = CloseFrame(websocket.CloseTooSlow, "messages are read too slowly"), websocket.Closed, true
	case f.Kind == FrameUpgrade:
		check = min(check, CheckLease)
		ch.socket, ch.parking = true, true
	case f.Kind == FrameMessage:
		if ch.socket && ch.incoming {
			m.bytesOut.Add(int64(len(f.Data)))
		}
		ch.unread += f.cost()
		if ch.unread > callWindow && !ch.socket {
			result, ch.wantsRoom = websocket.Full, true
		}
	}
	ch.answered, ch.ended = true, f.Ends()
	m.mu.Unlock()
	cost := f.cost()
	if shared {
		cost -= len(f.Data)
	}
	m.output(check, cost, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		ch.peer.Deliver(f)
		if f.Kind == FrameClose && tellGuest {
			s.postFrameLocked(f)
		} else if f.Ends() {
			m.removeLocked(s)
		}
	})
	return result
}

// endChannelLocked ends a channel without the guest.
func (s *stream) endChannelLocked(f Frame) {
	if s.channel.socket {
		f = ForClient(f)
	}
	if s.channel.peer != nil {
		s.channel.peer.Deliver(f)
	}
	s.mailbox.removeLocked(s)
}

// ForClient replaces the reason in a close frame that the host has made, because it is not meant for the public.
func ForClient(f Frame) Frame {
	switch f.Code {
	case websocket.CloseAbnormal:
		return CloseFrame(f.Code, "")
	case websocket.CloseRestart:
		return CloseFrame(f.Code, "the function is restarting")
	case websocket.CloseOverloaded:
		return CloseFrame(f.Code, "the function is overloaded")
	}
	return CloseFrame(websocket.CloseInternalError, "the function has failed")
}

// releaseChannelLocked frees the memory of a channel that is being removed.
func (s *stream) releaseChannelLocked() {
	m, ch := s.mailbox, s.channel
	for _, f := range ch.parked {
		m.config.Messages.Release(int64(reservedFor(f)))
	}
	if h := ch.hibernatable; h != nil {
		m.config.Messages.Release(h.reservedBytes)
		h.reservedBytes = 0
	}
	ch.parked, ch.ended = nil, true
	if !ch.incoming {
		m.outgoing--
	}
	m.channels--
}
