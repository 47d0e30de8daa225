package object

import (
	"bufio"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// Between nodes, a frame is one byte for its kind, whose high bit marks text, then the number of its channel and its code as
// varints, and then its data. The first frame of a channel goes on with the fields of callHead. The data and those fields
// each start with their length as a varint. The client's region is present only if the kind has clientBit. With placementBit, the
// hint, the offer and the claimant follow. An offer is empty, or a byte that is 1 for a fixed placement, followed by the reason.
// A claimant is empty or two bytes. In a sampled call, the field of the object's ID goes on with the IDs of the trace and the span.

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

	trace *tracing.Parent // nil unless the call is sampled

	hint  string              // the stub's locationHint, or ""
	offer *objectdb.Placement // the cell should claim the object if it is new; may be nil
	// claimant is the cell that claims the object while the call tries the directory; see claim.go. It may be nil.
	claimant *uint16

	// These stay on the caller's node.
	trip       trip
	callerTerm *term // nil unless the caller is an object
}

func (h *callHead) object() objectKey { return objectKey{h.namespace, h.id} }

func (h *callHead) hasPlacement() bool { return h.hint != "" || h.offer != nil || h.claimant != nil }

// withOffer leaves h unchanged, because a session in this process may still read it.
func (h *callHead) withOffer(offer *objectdb.Placement, claimant *uint16) *callHead {
	if offer == nil && claimant == nil {
		return h
	}
	head := *h
	head.offer, head.claimant = offer, claimant
	return &head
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
	// frameResume lets a session admit calls to the object in its data again, after a redirect.
	frameResume mailbox.FrameKind = 0x46

	textBit      = 0x80
	clientBit    = 0x20
	placementBit = 0x10
)

const (
	heartbeatInterval = 250 * time.Millisecond
	// maxPipeBytes ends a link that cannot keep up with its senders.
	maxPipeBytes  = 256 << 20
	frameOverhead = 128
	maxHeadField  = 4 << 10
)

var heartbeat = frame{Frame: mailbox.Frame{Kind: frameHeartbeat}}

func resumeFrame(o objectKey) frame {
	return frame{Frame: mailbox.Frame{Kind: frameResume, Data: o.encode()}}
}

func (o objectKey) encode() []byte { return append(o.id[:], o.namespace...) }

func decodeObjectKey(b []byte) (o objectKey, ok bool) {
	n := copy(o.id[:], b)
	o.namespace = string(b[n:])
	return o, n == len(o.id)
}

func appendFrame(b []byte, f frame) []byte {
	kind := byte(f.Kind)
	if f.Text {
		kind |= textBit
	}
	if f.Opens() && f.head.client != "" {
		kind |= clientBit
	}
	if f.Opens() && f.head.hasPlacement() {
		kind |= placementBit
	}
	b = group.AppendField(binary.AppendVarint(binary.AppendUvarint(append(b, kind), f.channel), int64(f.Code)), f.Data)
	if h := f.head; f.Opens() {
		ids := h.id[:]
		if h.trace != nil {
			ids = slices.Concat(ids, h.trace.Trace[:], h.trace.Span[:])
		}
		for _, field := range []string{h.namespace, string(ids), h.name, h.requestID, string(h.origin)} {
			b = group.AppendField(b, field[:min(len(field), maxHeadField)])
		}
		if h.client != "" {
			b = group.AppendField(b, string(h.client))
		}
		if h.hasPlacement() {
			b = group.AppendField(group.AppendField(b, h.hint), encodeOffer(h.offer))
			b = group.AppendField(b, encodeClaimant(h.claimant))
		}
	}
	return b
}

func encodeOffer(offer *objectdb.Placement) string {
	switch {
	case offer == nil:
		return ""
	case offer.Fixed:
		return "\x01" + offer.Reason
	}
	return "\x00" + offer.Reason
}

func encodeClaimant(cell *uint16) []byte {
	if cell == nil {
		return nil
	}
	return binary.BigEndian.AppendUint16(nil, *cell)
}

var errMalformedFrame = errors.New("malformed frame")

func readFrame(r *bufio.Reader) (f frame, err error) {
	kind, err := r.ReadByte()
	if err != nil {
		return f, err
	}
	f.Kind, f.Text = mailbox.FrameKind(kind&^(textBit|clientBit|placementBit)), kind&textBit != 0
	if f.channel, err = binary.ReadUvarint(r); err != nil {
		return f, err
	}
	code, err := binary.ReadVarint(r)
	if err != nil {
		return f, err
	}
	f.Code = int(code)
	if f.Data, err = group.ReadField(r, websocket.MaxMessage); err != nil || !f.Opens() {
		return f, err
	}
	f.head, err = readHead(r, kind)
	return f, err
}

func readHead(r *bufio.Reader, kind byte) (_ *callHead, err error) {
	next := func() (field []byte) {
		if err == nil {
			field, err = group.ReadField(r, maxHeadField)
		}
		return field
	}
	h := &callHead{namespace: string(next())}
	id, trace := cutTrace(next())
	h.trace = trace
	h.name, h.requestID, h.origin = string(next()), string(next()), perigee.Region(next())
	if kind&clientBit != 0 {
		h.client = perigee.Region(next())
	}
	if kind&placementBit != 0 {
		h.hint = string(next())
		if offer := next(); len(offer) > 0 {
			h.offer = &objectdb.Placement{Fixed: offer[0] == 1, Reason: string(offer[1:])}
		}
		if cell := next(); len(cell) == 2 {
			h.claimant = new(binary.BigEndian.Uint16(cell))
		}
	}
	if err == nil && len(id) != len(h.id) {
		err = errMalformedFrame
	}
	copy(h.id[:], id)
	return h, err
}

// cutTrace splits the field of an object's ID.
func cutTrace(field []byte) (id []byte, _ *tracing.Parent) {
	const traceAt, spanAt = len(objectdb.ID{}), len(objectdb.ID{}) + 16
	if len(field) != spanAt+8 {
		return field, nil
	}
	return field[:traceAt], &tracing.Parent{Trace: [16]byte(field[traceAt:]), Span: [8]byte(field[spanAt:])}
}
