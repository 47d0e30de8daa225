package edgeproxy

import "encoding/binary"

// frameTracker finds frame boundaries in a WebSocket stream (RFC 6455, section 5.2). The zero value is at the start of
// a stream.
type frameTracker struct {
	header           [14]byte
	headerBytes      int    // bytes received of an incomplete frame header
	payloadRemaining uint64 // payload bytes remaining in the current frame
}

// advance consumes p up to the end of the current frame and returns the number of bytes consumed.
func (f *frameTracker) advance(p []byte) (n int) {
	for n < len(p) {
		if f.payloadRemaining == 0 {
			f.header[f.headerBytes] = p[n]
			n++
			f.headerBytes++
			if f.headerBytes < frameHeaderSize(f.header[:f.headerBytes]) {
				continue
			}
			f.payloadRemaining, f.headerBytes = framePayloadSize(f.header[:]), 0
		}
		k := int(min(f.payloadRemaining, uint64(len(p)-n)))
		n += k
		f.payloadRemaining -= uint64(k)
		if f.payloadRemaining == 0 {
			break
		}
	}
	return n
}

// atBoundary reports whether the last frame is complete.
func (f *frameTracker) atBoundary() bool { return f.headerBytes == 0 && f.payloadRemaining == 0 }

// frameHeaderSize returns the length of the frame header that starts with b.
func frameHeaderSize(b []byte) int {
	if len(b) < 2 {
		return 2
	}
	n := 2
	switch b[1] & 0x7f {
	case 126:
		n += 2
	case 127:
		n += 8
	}
	if b[1]&0x80 != 0 {
		n += 4 // a masked frame has a 4-byte masking key
	}
	return n
}

func framePayloadSize(head []byte) uint64 {
	switch n := head[1] & 0x7f; n {
	case 126:
		return uint64(binary.BigEndian.Uint16(head[2:]))
	case 127:
		return binary.BigEndian.Uint64(head[2:])
	default:
		return uint64(n)
	}
}
