package flow

import (
	"encoding/binary"

	"golang.org/x/net/http2"
)

const frameHeaderBytes = 9

// FrameParser finds the frames in an HTTP/2 byte stream (RFC 9113, section 4.1). The zero value expects a frame.
type FrameParser struct {
	head [frameHeaderBytes + 4]byte // the header, and the payload of a WINDOW_UPDATE
	have int
	skip int // bytes until the next header
}

// SkipClientPreface tells a new parser that the stream begins with the client's preface.
func (r *FrameParser) SkipClientPreface() { r.skip = len(http2.ClientPreface) }

func (r *FrameParser) atBoundary() bool { return r.have == 0 && r.skip == 0 }

// Parse calls each for every frame whose header ends in p. increment is 0 except for a WINDOW_UPDATE.
func (r *FrameParser) Parse(p []byte, each func(f http2.FrameHeader, increment uint32)) {
	for len(p) > 0 {
		if n := min(r.skip, len(p)); n > 0 {
			r.skip, p = r.skip-n, p[n:]
			continue
		}
		want := frameHeaderBytes
		if r.have >= frameHeaderBytes {
			want = len(r.head)
		}
		n := copy(r.head[r.have:want], p)
		if r.have, p = r.have+n, p[n:]; r.have < want {
			return
		}
		switch f := parseFrameHeader(r.head[:]); {
		case f.Type != http2.FrameWindowUpdate || f.Length != 4:
			r.have, r.skip = 0, int(f.Length)
			each(f, 0)
		case r.have == len(r.head):
			r.have = 0
			each(f, binary.BigEndian.Uint32(r.head[frameHeaderBytes:])&(1<<31-1))
		}
	}
}

func parseFrameHeader(b []byte) http2.FrameHeader {
	return http2.FrameHeader{
		Length:   binary.BigEndian.Uint32(b) >> 8,
		Type:     http2.FrameType(b[3]),
		Flags:    http2.Flags(b[4]),
		StreamID: binary.BigEndian.Uint32(b[5:]) & (1<<31 - 1),
	}
}
