package object

import (
	"io"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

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

	splits   bool // the other end is in another process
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

	// The messages of a broadcast share their data, which is counted once and crosses the network once.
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

	// Senders never block, so a pipe whose receiver falls too far behind is closed.
	p.closed = p.closed || p.bytes+p.payloads.bytes > maxPipeBytes
	isLarge := size > maxInlineBytes || (size > minPayloadBytes && p.bytes > backlogBytes)
	switch {
	case p.closed:
	case p.splits && isLarge:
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
