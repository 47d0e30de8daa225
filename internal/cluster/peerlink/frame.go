package peerlink

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/quic-go/quic-go/quicvarint"
)

type frameType byte

const (
	frameRequest   frameType = 0x01
	frameAccepted  frameType = 0x02
	frameRefused   frameType = 0x03
	frameResponse  frameType = 0x04
	frameData      frameType = 0x05
	frameEnd       frameType = 0x06
	frameRawStream frameType = 0x07
	frameLane      frameType = 0x08 // attaches a lane to its shared connection
	frameMoved     frameType = 0x09 // this direction continues on a lane
	frameFinished  frameType = 0x0a // replaces FIN on a lane
	framePrime     frameType = 0x0b // padding follows in both directions

	frameCompressed frameType = 0x0c // a data frame in Zstandard format; requires flagAcceptCompressed
	frameSpareLeg   frameType = 0x0d // attaches a lane to a leg
	frameStripe     frameType = 0x0e // makes a lane a stripe
	framePiece      frameType = 0x0f // the next frames are on a stripe

	firstSkippableFrameType frameType = 0x80

	frameInterimResponse frameType = 0x80 // a 1xx response
	frameConfirm         frameType = 0x81 // skipped by the reader; only its arrival matters
	frameBacklog         frameType = 0x82 // the sender could use a new lane
	frameQuiet           frameType = 0x83 // the sender would give up its lane for the common one
	frameWindow          frameType = 0x84 // the responder's congestion window
	frameCongested       frameType = 0x85 // the sender could use another common lane
	frameBurst           frameType = 0x86 // the sender could use stripes
)

const (
	frameVersion     = 1
	frameHeaderBytes = 6 // as beginFrame writes it

	maxHeaderBytes       = 64 << 10 // size limit for the payload of a request, response or end frame
	maxControlFrameBytes = 1 << 10  // size limit for the payload of an accepted, refused or raw frame
	maxHeaderFields      = 256
	maxSkippedFrames     = 16 // maximum number of consecutive unknown frames to skip

	// maxDataFrameBytes is the maximum payload of a data frame, and the amount of a response buffered before a flush.
	// It is slightly below the 20 KiB that quic-go passes to the kernel in one call.
	maxDataFrameBytes = 16 << 10

	// eagerBodyBytes is how much of a body is passed on packet by packet, so that a lost one delays nothing before it.
	eagerBodyBytes = 64 << 10
)

// formatError is a wire format violation by the peer. The stream is reset with its code.
type formatError struct {
	code ResetCode
	text string
}

func (e *formatError) Error() string { return "peer frame: " + e.text }

func newFormatError(format string, args ...any) error {
	return &formatError{ResetProtocol, fmt.Sprintf(format, args...)}
}

// resetCodeOf returns the code to reset a stream with after err.
func resetCodeOf(err error) ResetCode {
	var fe *formatError
	if errors.As(err, &fe) {
		return fe.code
	}
	return ResetProtocol
}

// beginFrame appends a frame header whose length endFrame fills in, and returns where the payload
// starts.
func beginFrame(b []byte, t frameType) ([]byte, int) {
	b = append(b, byte(t), frameVersion, 0x80, 0, 0, 0) // 0x80: the length is a varint of 4 bytes
	return b, len(b)
}

func endFrame(b []byte, payload int) {
	binary.BigEndian.PutUint32(b[payload-4:], 0x80<<24|uint32(len(b)-payload))
}

// frameReader reads the frames of one direction of a stream. It is not safe for concurrent use.
type frameReader struct {
	br            *bufio.Reader // from readerPool; nil after release
	outer         *bufio.Reader // the stream's own reader while br reads a piece; otherwise nil
	stream        *stream       // the source, if it can move to a lane
	dataRemaining uint64        // unread bytes of the current data frame
	dataRead      uint64        // bytes read from all uncompressed data frames

	codec        *frameCodec // nil unless the request had flagAcceptCompressed
	decompressed *[]byte     // from bufferPool; nil unless the current data frame was compressed
}

var readerPool = sync.Pool{New: func() any { return bufio.NewReaderSize(nil, 4<<10) }}

func newFrameReader(r io.Reader) frameReader {
	br := readerPool.Get().(*bufio.Reader)
	br.Reset(r)
	st, _ := r.(*stream)
	return frameReader{br: br, stream: st}
}

// release returns the buffer to the pool. Later reads return io.EOF.
func (r *frameReader) release() {
	if r.outer != nil {
		r.leavePiece()
	}
	if r.br != nil {
		r.br.Reset(nil)
		readerPool.Put(r.br)
		r.br, r.dataRemaining, r.decompressed = nil, 0, nil
	}
}

// nextFrame reads the next frame header, skipping unknown optional frames. It returns io.EOF only between frames. For a
// data frame it sets dataRemaining; read other frames with readPayload.
func (r *frameReader) nextFrame() (frameType, uint64, error) {
	if r.br == nil {
		return 0, 0, io.EOF
	}

	for range maxSkippedFrames + 1 {
		t, size, err := r.readHeader()
		if err != nil {
			return 0, 0, err
		}

		limit := uint64(maxControlFrameBytes)
		switch t {
		case frameData:
			if size == 0 {
				return 0, 0, newFormatError("empty data frame")
			}
			r.dataRemaining = size
			return t, size, nil
		case frameCompressed:
			if r.codec == nil {
				return 0, 0, newFormatError("compressed frame on a stream that did not ask for compression")
			}
			err := r.decompress(size)
			return frameData, r.dataRemaining, err
		case frameRequest, frameResponse, frameEnd, frameInterimResponse:
			limit = maxHeaderBytes
		case frameAccepted, frameRefused, frameRawStream, frameLane, frameMoved, frameFinished, framePrime, frameSpareLeg,
			frameStripe, framePiece, frameWindow:
		default:
			if t < firstSkippableFrameType {
				return 0, 0, newFormatError("unknown frame type %#02x: upgrade this node", byte(t))
			}
			limit = maxHeaderBytes
		}
		if size > limit {
			return 0, 0, newFormatError("frame type %#02x of %d bytes, the limit is %d", byte(t), size, limit)
		}

		// A large body may use extra connections, called lanes. After a moved frame, the rest arrives on a lane. A piece
		// frame stands for a few frames that were sent on a shared lane (a stripe), after which this stream continues.
		onStream := r.stream != nil && r.outer == nil // a piece cannot redirect its stream
		switch {
		case t == frameMoved && onStream:
			err = r.followMove(size)
		case t == framePiece && onStream:
			err = r.enterPiece(size)
		case t == frameFinished && onStream && r.stream.hasReadFromLanes():
			r.stream.finishReadingAndFreeLanes()
			err = io.EOF
		case t < firstSkippableFrameType || t == frameInterimResponse:
			return t, size, nil
		default:
			err = r.readOptionalFrame(t, size)
		}
		if err != nil {
			return 0, 0, err
		}
	}
	return 0, 0, newFormatError("more than %d unknown frames in a row", maxSkippedFrames)
}

// readOptionalFrame acts on a frame about the state of the connection, and skips any other.
func (r *frameReader) readOptionalFrame(t frameType, size uint64) error {
	switch s := r.stream; {
	case s == nil:
	case t == frameBurst && s.conn.stripes != nil:
		s.conn.stripes.replenish(s.conn)
	case s.conn.lanes == nil:
	case t == frameBacklog:
		s.noteBacklog()
	case t == frameQuiet:
		s.conn.lanes.requestCommon()
	case t == frameCongested:
		s.conn.lanes.requestSpare()
	case t == frameWindow && s.conn.outbound:
		payload, err := r.readPayload(size)
		if err != nil {
			return err
		}
		return s.conn.noteWindow(payload)
	}

	_, err := r.br.Discard(int(size))
	return unexpectedEOF(err)
}

// followMove reads the payload of a moved frame, which is the last frame from the current source, and switches to the next.
func (r *frameReader) followMove(size uint64) error {
	payload, err := r.readPayload(size)
	if err != nil {
		return err
	}
	r.br.Reset(r.stream) // forgets the end of the previous source
	return r.stream.follow(payload)
}

func (r *frameReader) readHeader() (frameType, uint64, error) {
	t, err := r.br.ReadByte()
	if err == io.EOF && r.outer != nil {
		r.leavePiece()
		t, err = r.br.ReadByte()
	}
	if err != nil {
		return 0, 0, err
	}
	v, err := r.br.ReadByte()
	if err != nil {
		return 0, 0, unexpectedEOF(err)
	}
	if v != frameVersion {
		return 0, 0, &formatError{ResetVersion, fmt.Sprintf("format version %d, this release reads %d: upgrade the older node", v, frameVersion)}
	}
	size, err := quicvarint.Read(r.br)
	if err != nil {
		return 0, 0, unexpectedEOF(err)
	}
	return frameType(t), size, nil
}

// readPayload reads n bytes, a size that nextFrame has validated. Memory for large payloads is allocated as data
// arrives.
func (r *frameReader) readPayload(n uint64) (string, error) {
	if n <= uint64(r.br.Size()) {
		b, err := r.br.Peek(int(n))
		if err != nil {
			return "", unexpectedEOF(err)
		}
		s := string(b)
		_, err = r.br.Discard(len(b))
		return s, err
	}
	b, err := io.ReadAll(io.LimitReader(r.br, int64(n)))
	if err == nil && uint64(len(b)) < n {
		err = io.ErrUnexpectedEOF
	}
	return string(b), err
}

// readData reads bytes of the current data frame.
func (r *frameReader) readData(p []byte) (int, error) {
	if r.decompressed != nil {
		return r.readDecompressed(p), nil
	}
	if uint64(len(p)) > r.dataRemaining {
		p = p[:r.dataRemaining]
	}

	// Callers pass each read on with a system call. A frame is sent whole, so the rest of it is worth waiting for.
	atLeast := min(1, len(p))
	if r.dataRead >= eagerBodyBytes {
		atLeast = len(p)
	}

	n, err := io.ReadAtLeast(r.br, p, atLeast)
	r.dataRead += uint64(n)
	r.dataRemaining -= uint64(n)
	if r.dataRemaining > 0 || n == 0 {
		err = unexpectedEOF(err)
	} else {
		err = nil // the next call reports any error after this frame
	}
	return n, err
}

func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// frameWriter buffers frames so that a head and a short body are sent in one packet. It is not safe for concurrent use.
type frameWriter struct {
	w              io.Writer
	err            error       // first write error; nothing is sent after it
	buf            *[]byte     // from bufferPool; nil when nothing is buffered
	dataFrameStart int         // start of the payload of an unfinished data frame, which is the last frame in buf; 0 = none
	codec          *frameCodec // nil unless data frames are compressed
}

const bufferSize = maxDataFrameBytes + 1<<10 // room for a usual head before the first data frame

var bufferPool = sync.Pool{New: func() any { b := make([]byte, 0, bufferSize); return &b }}

// writeFrame appends a complete frame, calling fill to append the payload.
func (w *frameWriter) writeFrame(t frameType, fill func([]byte) []byte) {
	w.endDataFrame()
	b, at := beginFrame(*w.buffer(), t)
	b = fill(b)
	endFrame(b, at)
	*w.buf = b
}

// writeData appends p to the body, writing whenever a chunk is full.
func (w *frameWriter) writeData(p []byte) (n int, err error) {
	for len(p) > 0 {
		room := w.availableBuffer()
		k := copy(room, p)
		if err := w.commitBytes(k); err != nil {
			return n, err
		}
		n, p = n+k, p[k:]
	}
	return n, nil
}

// availableBuffer returns free space of the current data frame, at least one byte. The caller puts body bytes
// there and calls commitBytes with their count.
func (w *frameWriter) availableBuffer() []byte {
	b := *w.buffer()
	if w.dataFrameStart == 0 {
		b, w.dataFrameStart = beginFrame(b, frameData)
	}
	if free := maxDataFrameBytes - (len(b) - w.dataFrameStart); cap(b)-len(b) < free {
		b = append(make([]byte, 0, len(b)+free), b...)
	}
	*w.buf = b
	return b[len(b) : w.dataFrameStart+maxDataFrameBytes]
}

func (w *frameWriter) commitBytes(n int) error {
	*w.buf = (*w.buf)[:len(*w.buf)+n]
	if len(*w.buf)-w.dataFrameStart < maxDataFrameBytes {
		return nil
	}
	return w.flush()
}

func (w *frameWriter) buffer() *[]byte {
	if w.buf == nil {
		w.buf = bufferPool.Get().(*[]byte)
	}
	return w.buf
}

// endDataFrame finishes the open data frame, or removes it if it is empty.
func (w *frameWriter) endDataFrame() {
	if w.dataFrameStart == 0 {
		return
	}
	b := *w.buf
	if len(b) == w.dataFrameStart {
		*w.buf = b[:w.dataFrameStart-frameHeaderBytes]
	} else {
		if w.codec != nil {
			*w.buf = w.codec.compress(b, w.dataFrameStart)
		}
		endFrame(*w.buf, w.dataFrameStart)
	}
	w.dataFrameStart = 0
}

// flush writes the buffered frames. Errors are sticky.
func (w *frameWriter) flush() error {
	if w.buf == nil {
		return w.err
	}
	w.endDataFrame()
	if len(*w.buf) > 0 && w.err == nil {
		_, w.err = w.w.Write(*w.buf)
	}
	w.discard()
	return w.err
}

// discard drops the buffered frames and returns the buffer to the pool.
func (w *frameWriter) discard() {
	if w.buf != nil {
		if cap(*w.buf) <= 2*bufferSize {
			*w.buf = (*w.buf)[:0]
			bufferPool.Put(w.buf)
		}
		w.buf, w.dataFrameStart = nil, 0
	}
}
