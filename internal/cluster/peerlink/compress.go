package peerlink

import (
	"io"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
)

// Each data frame is compressed by itself. A stream therefore holds no encoder or decoder between two frames, however
// long it stays open, and the requester reads the same bytes in the same pieces as without compression.
//
// Letting the worker choose the client's content coding would save one compression, but the gateway's cache, lengths,
// validators and usage counts would then depend on where a request ran.

// minCompressedFrameBytes is the size below which a frame has too little repetition to be worth compressing.
const minCompressedFrameBytes = 256

// minCompressedRTT leaves out paths within a data center, where compressing takes longer than sending the original.
const minCompressedRTT = time.Millisecond

// frameCodec holds a Link's idle encoders and decoders.
type frameCodec struct{ encoders, decoders sync.Pool }

func newFrameCodec() *frameCodec {
	// The constructors fail only for invalid options. QUIC authenticates the data, so it needs no checksum.
	c := &frameCodec{}
	c.encoders.New = func() any {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(2*maxDataFrameBytes), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
		return e
	}
	c.decoders.New = func() any {
		d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(2*maxDataFrameBytes))
		return d
	}
	return c
}

// compress replaces the unfinished data frame at the end of b with a compressed frame, if that is shorter.
// payload is the offset that beginFrame returned.
func (c *frameCodec) compress(b []byte, payload int) []byte {
	plain := b[payload:]
	if len(plain) < minCompressedFrameBytes {
		return b
	}

	encoder, scratch := c.encoders.Get().(*zstd.Encoder), bufferPool.Get().(*[]byte)
	defer c.encoders.Put(encoder)
	defer bufferPool.Put(scratch)

	compressed := encoder.EncodeAll(plain, *scratch)
	if len(compressed) >= len(plain) {
		return b
	}
	b[payload-frameHeaderBytes] = byte(frameCompressed)
	return append(b[:payload], compressed...)
}

// decompress reads the payload of a compressed frame, and makes its contents the current data frame.
func (r *frameReader) decompress(size uint64) error {
	if size > maxDataFrameBytes {
		return newFormatError("compressed frame of %d bytes, the limit is %d", size, maxDataFrameBytes)
	}

	scratch := bufferPool.Get().(*[]byte)
	defer bufferPool.Put(scratch)
	compressed := (*scratch)[:size]
	if _, err := io.ReadFull(r.br, compressed); err != nil {
		return unexpectedEOF(err)
	}

	decoder := r.codec.decoders.Get().(*zstd.Decoder)
	defer r.codec.decoders.Put(decoder)
	buffer := bufferPool.Get().(*[]byte)
	plain, err := decoder.DecodeAll(compressed, *buffer)
	if err != nil {
		return newFormatError("invalid compressed frame: %v", err)
	}
	if len(plain) == 0 || len(plain) > maxDataFrameBytes {
		return newFormatError("compressed frame holds %d bytes, expected 1 to %d", len(plain), maxDataFrameBytes)
	}

	*buffer = plain
	r.decompressed, r.dataRemaining = buffer, uint64(len(plain))
	return nil
}

// readDecompressed reads from the contents of a compressed frame, and releases their buffer at the end.
func (r *frameReader) readDecompressed(p []byte) int {
	plain := *r.decompressed
	n := copy(p, plain[len(plain)-int(r.dataRemaining):])
	r.dataRemaining -= uint64(n)

	if r.dataRemaining == 0 {
		*r.decompressed = plain[:0]
		bufferPool.Put(r.decompressed)
		r.decompressed = nil
	}
	return n
}
