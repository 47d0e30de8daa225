package websocket

import (
	"encoding/binary"
	"io"
	"unicode/utf8"

	"github.com/coder/websocket"
)

// closeCheck follows the frames that a peer sends, to make up for two gaps in the library. The library echoes a close reason
// that is not UTF-8, and after an invalid close frame it waits five seconds for another. The zero value is ready to use.
type closeCheck struct {
	header    []byte // header of the current frame
	remaining uint64 // bytes of its payload
	payload   []byte // only of a close frame
	err       error  // set once a close frame has arrived
}

const (
	opcodeBits = 0x0f
	maskBytes  = 4
)

// read reads from a transport up to the end of the first close frame. It withholds the last byte of one with an invalid
// reason, and fails instead.
func (c *closeCheck) read(r io.Reader, p []byte) (int, error) {
	if c.err != nil {
		return 0, c.err
	}
	n, err := r.Read(p)
	for at := 0; at < n; {
		if c.remaining == 0 {
			c.header, at = append(c.header, p[at]), at+1
			if !c.parseHeader() {
				continue
			}
		} else {
			part := p[at:][:min(c.remaining, uint64(n-at))]
			at, c.remaining = at+len(part), c.remaining-uint64(len(part))
			if c.isClose() {
				c.payload = append(c.payload, part...)
			}
		}
		switch {
		case c.remaining > 0:
		case !c.isClose():
			c.header = c.header[:0]
		case c.hasValidReason():
			c.err = errDisconnected
			return at, nil
		default:
			c.err = websocket.CloseError{Code: CloseInvalidText, Reason: "the close reason is not valid UTF-8"}
			return at - 1, c.err
		}
	}
	return n, disconnected(err)
}

// parseHeader reports whether the header is complete, and then begins the payload.
func (c *closeCheck) parseHeader() bool {
	h := c.header
	if len(h) < 2 {
		return false
	}
	rest := h[2:]
	if h[1]&maskBit != 0 {
		if len(rest) < maskBytes {
			return false
		}
		rest = rest[:len(rest)-maskBytes]
	}
	switch length := h[1] &^ maskBit; {
	case length < length16:
		c.remaining = uint64(length)
	case length == length16 && len(rest) == 2:
		c.remaining = uint64(binary.BigEndian.Uint16(rest))
	case len(rest) == 8:
		c.remaining = binary.BigEndian.Uint64(rest)
	default:
		return false
	}
	return true
}

// isClose leaves oversized close frames to the library.
func (c *closeCheck) isClose() bool {
	return Opcode(c.header[0]&opcodeBits) == OpClose && c.header[1]&^maskBit <= maxControlBytes
}

func (c *closeCheck) hasValidReason() bool {
	if mask := c.header[2:]; len(mask) == maskBytes {
		for i := range c.payload {
			c.payload[i] ^= mask[i%maskBytes]
		}
	}
	_, reason := ParseClose(c.payload)
	return utf8.ValidString(reason)
}
