package websocket

import (
	"encoding/binary"
	"errors"
	"slices"
)

// Libraries such as ws and gorilla/websocket bring their own framing and expect a stream of bytes. The host still
// terminates the client's connection, so that the same limits apply, and exchanges frames with such a library. This file
// has the host's side of that exchange, in which the host plays the client.

// Opcode is the type of a frame (RFC 6455, section 5.2).
type Opcode byte

// The opcodes.
const (
	opContinuation Opcode = 0
	OpText         Opcode = 1
	OpBinary       Opcode = 2
	OpClose        Opcode = 8
	OpPing         Opcode = 9
	OpPong         Opcode = 10
)

const (
	finalBit, maskBit = 0x80, 0x80
	maxControlBytes   = 125
	length16          = 126
	length64          = 127
)

// Frame returns a client's frame. Its mask is zero, which leaves the payload as it is and lets libraries skip unmasking.
func Frame(op Opcode, payload []byte) []byte {
	b := append(make([]byte, 0, 14+len(payload)), finalBit|byte(op))
	switch n := len(payload); {
	case n < length16:
		b = append(b, maskBit|byte(n))
	case n < 1<<16:
		b = binary.BigEndian.AppendUint16(append(b, maskBit|length16), uint16(n))
	default:
		b = binary.BigEndian.AppendUint64(append(b, maskBit|length64), uint64(n))
	}
	return append(append(b, 0, 0, 0, 0), payload...)
}

// CloseFrame returns a client's close frame, or nothing for CloseAbnormal.
func CloseFrame(code int, reason string) []byte {
	switch code {
	case CloseAbnormal:
		return nil
	case CloseNoStatus:
		return Frame(OpClose, nil)
	}
	return Frame(OpClose, append(binary.BigEndian.AppendUint16(nil, uint16(code)), reason...))
}

// ParseClose returns the code and the reason in the payload of a close frame.
func ParseClose(payload []byte) (code int, reason string) {
	if len(payload) < 2 {
		return CloseNoStatus, ""
	}
	return int(binary.BigEndian.Uint16(payload)), string(payload[2:])
}

// Errors of Decoder.Decode.
var (
	ErrInvalidFrame = errors.New("the function sent an invalid frame")
	ErrTooLarge     = errors.New("the function sent a message that is larger than 32 MiB")
)

// Decoder assembles messages from the frames that a server writes. The zero value is ready to use.
type Decoder struct {
	header    []byte // header of the current frame
	inPayload bool
	remaining int // bytes of the payload
	control   []byte
	message   []byte
	messageOp Opcode // opContinuation between messages
}

// Buffered returns the size of the incomplete message.
func (d *Decoder) Buffered() int { return len(d.message) }

// Decode consumes the next part of the stream. It calls emit for each message and control frame, which may keep the
// payload. After an error, the Decoder must not be used again.
func (d *Decoder) Decode(p []byte, emit func(Opcode, []byte)) error {
	for len(p) > 0 {
		if d.inPayload {
			to := &d.message
			if d.opcode() >= OpClose {
				to = &d.control
			}
			n := min(len(p), d.remaining)
			*to, p, d.remaining = append(*to, p[:n]...), p[n:], d.remaining-n
		} else {
			d.header, p = append(d.header, p[0]), p[1:]
			if err := d.parseHeader(); err != nil {
				return err
			}
		}
		if d.inPayload && d.remaining == 0 {
			d.endFrame(emit)
		}
	}
	return nil
}

func (d *Decoder) opcode() Opcode { return Opcode(d.header[0] &^ finalBit) } // with the reserved bits, which must be zero

// parseHeader begins the payload once the header is complete.
func (d *Decoder) parseHeader() error {
	var length uint64
	switch h := d.header; {
	case len(h) < 2, h[1] == length16 && len(h) < 4, h[1] == length64 && len(h) < 10:
		return nil
	case h[1]&maskBit != 0:
		return ErrInvalidFrame
	case h[1] == length16:
		length = uint64(binary.BigEndian.Uint16(h[2:]))
	case h[1] == length64:
		length = binary.BigEndian.Uint64(h[2:])
	default:
		length = uint64(h[1])
	}
	switch op := d.opcode(); {
	case slices.Contains([]Opcode{OpClose, OpPing, OpPong}, op):
		if length > maxControlBytes || d.header[0]&finalBit == 0 {
			return ErrInvalidFrame
		}
	case op > OpBinary, (op == opContinuation) == (d.messageOp == opContinuation):
		return ErrInvalidFrame
	case length > uint64(MaxMessage-len(d.message)):
		return ErrTooLarge
	case op != opContinuation:
		d.messageOp = op
	}
	d.inPayload, d.remaining = true, int(length)
	return nil
}

func (d *Decoder) endFrame(emit func(Opcode, []byte)) {
	if op := d.opcode(); op >= OpClose {
		emit(op, d.control)
		d.control = nil
	} else if d.header[0]&finalBit != 0 {
		emit(d.messageOp, d.message)
		d.message, d.messageOp = nil, opContinuation
	}
	d.header, d.inPayload = d.header[:0], false
}
