package object

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/host/mailbox"
	"github.com/perigee-edge/perigee/internal/host/socket"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectdb"
)

// Between nodes, a frame is one byte for its kind, whose high bit marks text, then the number of its channel and its code as
// varints, and then its data. The first frame of a channel goes on with the fields of callHead. The data and those fields
// each start with their length as a varint. The last field, the client's region, is present only if the kind has clientBit.

// frame is a frame of one of a link's channels, which the caller numbers in ascending order.
type frame struct {
	mailbox.Frame
	channel uint64
	head    *callHead // set if the frame opens its channel
}

// callHead says which object a call is for.
type callHead struct {
	namespace string
	id        objectdb.ID
	name      string
	requestID string
	origin    perigee.Region // where the call counts as traffic from; "" = nowhere
	client    perigee.Region // the region to which callers rules apply; "" if the call has no client
}

// These kinds concern the link itself.
const (
	frameHeartbeat mailbox.FrameKind = 0x40
	// frameGoodbye is the last frame of a session. It has seen no channel after the frame's.
	frameGoodbye mailbox.FrameKind = 0x41

	// frameRepeat stands for a message with the data of the previous one, so a broadcast crosses the network once. No
	// heartbeat is between the two.
	frameRepeat mailbox.FrameKind = 0x42

	// framePayload precedes a frame whose data is sent in parts; see bulk.go. Its channel is the number of that payload, and its
	// code the size.
	framePayload mailbox.FrameKind = 0x43
	// framePart has data of the payload with that number, and its code is the offset.
	framePart mailbox.FrameKind = 0x44
	// frameHeld is never sent. It tells a session of a channel whose first frame later channels may overtake.
	frameHeld mailbox.FrameKind = 0x45

	textBit   = 0x80
	clientBit = 0x20
)

const (
	heartbeatInterval = 250 * time.Millisecond
	// maxPipeBytes ends a link that cannot keep up with its senders.
	maxPipeBytes  = 256 << 20
	frameOverhead = 128
	maxHeadField  = 4 << 10
)

var heartbeat = frame{Frame: mailbox.Frame{Kind: frameHeartbeat}}

func appendFrame(b []byte, f frame) []byte {
	kind := byte(f.Kind)
	if f.Text {
		kind |= textBit
	}
	if f.Opens() && f.head.client != "" {
		kind |= clientBit
	}
	b = group.AppendField(binary.AppendVarint(binary.AppendUvarint(append(b, kind), f.channel), int64(f.Code)), f.Data)
	if h := f.head; f.Opens() {
		for _, field := range []string{h.namespace, string(h.id[:]), h.name, h.requestID, string(h.origin)} {
			b = group.AppendField(b, field[:min(len(field), maxHeadField)])
		}
		if h.client != "" {
			b = group.AppendField(b, string(h.client))
		}
	}
	return b
}

var errMalformedFrame = errors.New("malformed frame")

func readFrame(r *bufio.Reader) (f frame, err error) {
	kind, err := r.ReadByte()
	if err != nil {
		return f, err
	}
	f.Kind, f.Text = mailbox.FrameKind(kind&^(textBit|clientBit)), kind&textBit != 0
	if f.channel, err = binary.ReadUvarint(r); err != nil {
		return f, err
	}
	code, err := binary.ReadVarint(r)
	if err != nil {
		return f, err
	}
	f.Code = int(code)
	if f.Data, err = group.ReadField(r, socket.MaxMessage); err != nil || !f.Opens() {
		return f, err
	}
	var fields [6][]byte
	count := len(fields)
	if kind&clientBit == 0 {
		count--
	}
	for i := range count {
		if fields[i], err = group.ReadField(r, maxHeadField); err != nil {
			return f, err
		}
	}
	if len(fields[1]) != len(objectdb.ID{}) {
		return f, errMalformedFrame
	}
	f.head = &callHead{string(fields[0]), objectdb.ID(fields[1]), string(fields[2]), string(fields[3]), perigee.Region(fields[4]), perigee.Region(fields[5])}
	return f, nil
}

// pipe is one direction of a link. Its senders never block. Within a process, a goroutine passes the frames to a receiver while
// there are any. Otherwise the pipe is the body of a request or a response.
type pipe struct {
	to      receiver      // nil for a body
	changed chan struct{} // wakes Read
	encoded []byte        // what Read has yet to return

	mu      sync.Mutex // guards the fields below
	frames  []frame
	bytes   int
	last    []byte // the data of the latest message, until the pipe is idle
	closed  bool
	running bool // the goroutine exists, or has finished for good

	splits   bool // the other end can read payloads
	payloads payloads
	bulk     *bulkStream // nil while Read carries the parts
}

// receiver is one end of a link.
type receiver interface {
	receive(frame)
	// end is called after the last frame. It may be called again.
	end()
}

func newPipe(to receiver) *pipe { return &pipe{to: to, changed: make(chan struct{}, 1)} }

func (p *pipe) push(f frame) {
	p.mu.Lock()
	defer p.mu.Unlock()
	size := len(f.Data)
	switch {
	case f.Kind == frameHeartbeat:
		p.last = nil
	case f.Kind != mailbox.FrameMessage:
	case size == 0 || size != len(p.last) || &f.Data[0] != &p.last[0]:
		p.last = f.Data
	case p.to == nil:
		f.Kind, f.Data, size = frameRepeat, nil, 0
	default:
		size = 0
	}
	p.closed = p.closed || p.bytes+p.payloads.bytes > maxPipeBytes
	switch {
	case p.closed:
	case p.splits && (size > maxInlineBytes || size > minPayloadBytes && p.bytes > backlogBytes):
		announcement := p.payloads.add(f)
		f.Data = nil
		p.frames, p.bytes = append(p.frames, announcement, f), p.bytes+2*frameOverhead
	default:
		p.frames, p.bytes = append(p.frames, f), p.bytes+size+frameOverhead
	}
	p.wakeLocked()
}

// splitLargeFrames makes the pipe send the data of large frames as payloads.
func (p *pipe) splitLargeFrames() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.splits = true
}

// Close ends the pipe after the frames that it has.
func (p *pipe) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.wakeLocked()
	return nil
}

func (p *pipe) wakeLocked() {
	if p.bulk != nil && (p.payloads.bytes > 0 || p.closed) {
		signal(p.bulk.changed)
	}
	if p.to == nil {
		signal(p.changed)
	} else if !p.running {
		p.running = true
		go p.deliver()
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (p *pipe) deliver() {
	for {
		p.mu.Lock()
		frames, closed := p.frames, p.closed
		p.frames, p.bytes, p.last, p.running = nil, 0, nil, len(frames) > 0 || closed
		p.mu.Unlock()
		for _, f := range frames {
			p.to.receive(f)
		}
		if closed {
			p.to.end()
		}
		if closed || len(frames) == 0 {
			return
		}
	}
}

// Read implements io.Reader. It returns a heartbeat if there is no frame for a while.
func (p *pipe) Read(b []byte) (int, error) {
	for len(p.encoded) == 0 {
		if closed := p.encode(len(b)); len(p.encoded) > 0 {
			break
		} else if closed {
			return 0, io.EOF
		}
		select {
		case <-p.changed:
		case <-time.After(heartbeatInterval):
			p.push(heartbeat)
		}
	}
	return takeEncoded(b, &p.encoded), nil
}

func takeEncoded(to []byte, encoded *[]byte) int {
	n := copy(to, *encoded)
	*encoded = (*encoded)[n:]
	if len(*encoded) == 0 {
		*encoded = nil
	}
	return n
}

// encode takes frames until it has enough bytes.
func (p *pipe) encode(enough int) (closed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.frames) > 0 && len(p.encoded) < enough {
		f := p.frames[0]
		p.frames[0] = frame{}
		p.encoded, p.frames, p.bytes = appendFrame(p.encoded, f), p.frames[1:], p.bytes-len(f.Data)-frameOverhead
	}
	if p.bulk == nil && len(p.encoded) < enough {
		p.encoded = p.payloads.appendPart(p.encoded)
	}
	return p.closed
}
