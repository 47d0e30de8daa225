package object

import (
	"errors"
	"io"
	"sync"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// maxAssemblerBytes ends a link whose sender does not keep to maxPipeBytes.
const maxAssemblerBytes = 2 * maxPipeBytes

// assembler joins the frames of a main stream with their payloads (see bulk.go), and passes them to a receiver. It holds a frame
// back until it is complete and the earlier frames of its sequence have passed. It is safe for concurrent use.
type assembler struct {
	to receiver

	mu        sync.Mutex                  // guards the fields below, and is held while the receiver is called
	payloads  map[uint64]*incomingPayload // those that are incomplete
	announced *incomingPayload            // belongs to the next frame
	last      *incomingPayload            // the data of the latest message, for frameRepeat
	tails     map[sequence]*heldFrame     // the latest held frame of each sequence
	bytes     int                         // of the incomplete payloads and the held frames
	goodbye   *frame

	bulkStreams      int
	mainEnded, ended bool
}

type incomingPayload struct {
	data    []byte  // nil until the payload is announced
	missing int     // bytes
	early   []frame // parts that have overtaken the announcement
	waiting []*heldFrame
}

type heldFrame struct {
	frame
	cost      int
	waits     int // for its payload, for its predecessor, or for both
	followers []*heldFrame
}

func newAssembler(to receiver) *assembler {
	return &assembler{to: to, payloads: map[uint64]*incomingPayload{}, tails: map[sequence]*heldFrame{}}
}

var errTooMuchHeld = errors.New("too many frames are waiting for their data")

// take takes a frame of the main stream, or a part from any stream.
func (a *assembler) take(f frame) (err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.ended:
		return io.ErrClosedPipe
	case f.Kind == frameHeartbeat:
		a.last = nil
	case f.Kind == frameGoodbye: // the caller expects the link to end right after it
		a.goodbye = &frame{Frame: f.Frame, channel: f.channel}
	case f.Kind == framePayload:
		err = a.announce(f)
	case f.Kind == framePart:
		err = a.addPart(f)
	default:
		err = a.addFrame(f)
	}
	if err == nil && a.bytes > maxAssemblerBytes {
		err = errTooMuchHeld
	}
	a.endIfDone(err != nil)
	return err
}

func (a *assembler) payload(number uint64) *incomingPayload {
	if a.payloads[number] == nil {
		a.payloads[number] = &incomingPayload{}
	}
	return a.payloads[number]
}

func (a *assembler) announce(f frame) error {
	p := a.payload(f.channel)
	if f.Code <= 0 || f.Code > websocket.MaxMessage || p.data != nil {
		return errMalformedFrame
	}
	early := p.early
	p.data, p.missing, p.early = make([]byte, f.Code), f.Code, nil
	a.announced = p
	a.bytes += f.Code
	for _, part := range early {
		a.bytes -= len(part.Data) + frameOverhead
		if err := a.addPart(part); err != nil {
			return err
		}
	}
	return nil
}

func (a *assembler) addPart(f frame) error {
	p := a.payload(f.channel)
	if p.data == nil {
		p.early = append(p.early, f)
		a.bytes += len(f.Data) + frameOverhead
		return nil
	}
	if f.Code < 0 || f.Code > len(p.data)-len(f.Data) || len(f.Data) > p.missing {
		return errMalformedFrame
	}
	p.missing -= copy(p.data[f.Code:], f.Data)
	if p.missing == 0 {
		delete(a.payloads, f.channel)
		a.bytes -= len(p.data)
		a.release(p.waiting)
		p.waiting = nil
	}
	return nil
}

func (a *assembler) addFrame(f frame) error {
	cost, p := len(f.Data)+frameOverhead, a.announced
	a.announced = nil
	if f.Kind == frameRepeat {
		if a.last == nil {
			return errMalformedFrame
		}
		f.Kind, p = mailbox.FrameMessage, a.last
	}
	if p != nil {
		f.Data = p.data
	}
	if f.Kind == mailbox.FrameMessage {
		a.last = p
		if p == nil {
			a.last = &incomingPayload{data: f.Data}
		}
	}
	incomplete, before := p != nil && p.missing > 0, a.tails[f.sequence()]
	if !incomplete && before == nil {
		a.to.receive(f)
		return nil
	}
	h := &heldFrame{frame: f, cost: cost}
	if incomplete {
		h.waits, p.waiting = h.waits+1, append(p.waiting, h)
	}
	if before != nil {
		h.waits, before.followers = h.waits+1, append(before.followers, h)
	}
	a.tails[f.sequence()], a.tails[sequence{channel: f.channel}] = h, h
	a.bytes += cost
	if f.Opens() {
		a.to.receive(frame{Frame: mailbox.Frame{Kind: frameHeld}, channel: f.channel})
	}
	return nil
}

// release ends one wait of each frame, and passes on all that can go then.
func (a *assembler) release(frames []*heldFrame) {
	for ; len(frames) > 0; frames = frames[1:] {
		h := frames[0]
		h.waits--
		if h.waits > 0 {
			continue
		}
		for _, s := range []sequence{h.sequence(), {channel: h.channel}} {
			if a.tails[s] == h {
				delete(a.tails, s)
			}
		}
		a.bytes -= h.cost
		a.to.receive(h.frame)
		frames = append(frames, h.followers...)
	}
}

// endMain is called with the error that has ended the main stream.
func (a *assembler) endMain(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mainEnded = true
	a.endIfDone(err != io.EOF)
}

// countBulkStreams is called with 1 and -1 when a bulk stream begins and ends.
func (a *assembler) countBulkStreams(change int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.bulkStreams += change
	a.endIfDone(false)
}

// endIfDone ends the receiver once no further frame can reach it.
func (a *assembler) endIfDone(failed bool) {
	if done := a.mainEnded && (len(a.tails) == 0 || a.bulkStreams == 0); a.ended || (!done && !failed) {
		return
	}
	a.ended = true
	if a.goodbye != nil {
		a.to.receive(*a.goodbye)
	}
	a.to.end()
}
