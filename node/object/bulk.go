package object

import (
	"errors"
	"io"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// A large frame would use up its stream's flow control window, and every other frame would wait behind it. A link therefore has a
// second request, the bulk stream. The frame keeps its place in the main stream, but without its data, which is called its
// payload and follows in parts. The payloads of different channels take turns. While there is no bulk stream, the main stream
// carries the parts whenever it has nothing else.

const (
	// A frame gives up its data if that exceeds maxInlineBytes, or minPayloadBytes while the main stream has a backlog.
	maxInlineBytes  = 16 << 10
	minPayloadBytes = 1 << 10
	backlogBytes    = 32 << 10

	partBytes = 16 << 10
	// bulkHeartbeatInterval only lets a writer notice a broken stream. The main stream shows that the other node is alive.
	bulkHeartbeatInterval = 10 * time.Second
)

// sequence identifies frames that must arrive in order: those of one channel, or the first frames of one caller's calls to one
// object.
type sequence struct {
	channel   uint64
	caller    int
	namespace string
	object    objectdb.ID
}

func (f frame) sequence() sequence {
	if f.Opens() {
		return sequence{caller: f.Code, namespace: f.head.namespace, object: f.head.id}
	}
	return sequence{channel: f.channel}
}

// payloads holds the data that a pipe has yet to send in parts.
type payloads struct {
	last   uint64 // the number of the latest payload
	bytes  int    // of those that are not sent completely
	queues map[sequence]*payloadQueue
	turns  []*payloadQueue
}

type payloadQueue struct {
	sequence sequence
	waiting  []outgoingPayload
}

type outgoingPayload struct {
	number uint64
	data   []byte
	sent   int
}

// add queues the data of a frame, and returns the frame that announces it.
func (ps *payloads) add(f frame) frame {
	q := ps.queues[f.sequence()]
	if q == nil {
		if ps.queues == nil {
			ps.queues = map[sequence]*payloadQueue{}
		}
		q = &payloadQueue{sequence: f.sequence()}
		ps.queues[q.sequence], ps.turns = q, append(ps.turns, q)
	}
	ps.last++
	ps.bytes += len(f.Data)
	q.waiting = append(q.waiting, outgoingPayload{number: ps.last, data: f.Data})
	return frame{Frame: mailbox.Frame{Kind: framePayload, Code: len(f.Data)}, channel: ps.last}
}

// appendPart encodes a part of the payload whose turn it is, if there is any.
func (ps *payloads) appendPart(b []byte) []byte {
	if len(ps.turns) == 0 {
		return b
	}
	q := ps.turns[0]
	ps.turns[0], ps.turns = nil, ps.turns[1:]
	p := &q.waiting[0]
	part := p.data[p.sent:min(len(p.data), p.sent+partBytes)]
	b = appendFrame(b, frame{Frame: mailbox.Frame{Kind: framePart, Code: p.sent, Data: part}, channel: p.number})
	p.sent += len(part)
	if p.sent == len(p.data) {
		ps.bytes -= len(p.data)
		q.waiting[0], q.waiting = outgoingPayload{}, q.waiting[1:]
	}
	if len(q.waiting) > 0 {
		ps.turns = append(ps.turns, q)
	} else {
		delete(ps.queues, q.sequence)
	}
	return b
}

// bulkStream is one direction of a link's second request. It carries parts once it is attached to its pipe.
type bulkStream struct {
	pipe    *pipe
	changed chan struct{} // wakes Read
	encoded []byte        // what Read has yet to return

	// The pipe's mutex guards these.
	used   bool // it has taken a part
	closed bool
}

var errBulkStreamClosed = errors.New("the bulk stream is closed")

func newBulkStream(p *pipe) *bulkStream {
	return &bulkStream{
		pipe:    p,
		changed: make(chan struct{}, 1),
		encoded: appendFrame(nil, heartbeat),
	} // a body begins with its first bytes
}

// attach lets the stream carry the pipe's parts, in place of any earlier one.
func (s *bulkStream) attach() {
	p := s.pipe
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.closed {
		return
	}
	if p.bulk != nil {
		p.bulk.closeLocked()
	}
	p.bulk = s
	p.wakeLocked()
}

// Read implements io.Reader.
func (s *bulkStream) Read(b []byte) (int, error) {
	for len(s.encoded) == 0 {
		if err := s.encode(); err != nil {
			return 0, err
		}
		if len(s.encoded) > 0 {
			break
		}
		select {
		case <-s.changed:
		case <-time.After(bulkHeartbeatInterval):
			s.encoded = appendFrame(nil, heartbeat)
		}
	}
	return takeEncoded(b, &s.encoded), nil
}

func (s *bulkStream) encode() error {
	p := s.pipe
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case s.closed:
		return errBulkStreamClosed
	case p.bulk != s:
	case p.payloads.bytes > 0:
		s.encoded, s.used = p.payloads.appendPart(nil), true
	case p.closed:
		return io.EOF
	}
	return nil
}

// Close leaves the remaining parts to the main stream. If this stream may have lost some, it ends the pipe instead.
func (s *bulkStream) Close() error {
	s.pipe.mu.Lock()
	defer s.pipe.mu.Unlock()
	s.closeLocked()
	return nil
}

func (s *bulkStream) closeLocked() {
	p := s.pipe
	s.closed = true
	signal(s.changed)
	if p.bulk != s {
		return
	}
	p.bulk = nil
	if s.used {
		p.closed, p.payloads = true, payloads{}
	}
	p.wakeLocked()
}
