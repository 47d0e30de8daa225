package wasihttp

import (
	"errors"
	"io"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/panics"
)

var ioErrorFunctions = []hostFunction{
	{"[method]error.to-debug-string", "ii:", func(c *Call, p []uint64) { putList(c, p[1], getResource[error](c, p[0]).Error()) }},
	{"[resource-drop]error", "i:", dropResource},
}

var streamFunctions = []hostFunction{
	{"[method]input-stream.read", "iIi:", func(c *Call, p []uint64) { streamRead(c, p, false) }},
	{"[method]input-stream.blocking-read", "iIi:", func(c *Call, p []uint64) { streamRead(c, p, true) }},
	{"[method]input-stream.skip", "iIi:", func(c *Call, p []uint64) { streamSkip(c, p, false) }},
	{"[method]input-stream.blocking-skip", "iIi:", func(c *Call, p []uint64) { streamSkip(c, p, true) }},
	{"[method]input-stream.subscribe", "i:i", func(c *Call, p []uint64) { p[0] = c.subscribeToStream(getResource[inputStream](c, p[0])) }},
	{"[resource-drop]input-stream", "i:", dropResource},

	{"[method]output-stream.check-write", "ii:", checkWrite},
	{"[method]output-stream.write", "iiii:", func(c *Call, p []uint64) {
		c.writeToStream(p[0], p[3], c.Read(c.mod, uint32(p[1]), uint32(p[2])), false)
	}},
	{"[method]output-stream.blocking-write-and-flush", "iiii:", func(c *Call, p []uint64) {
		c.writeToStream(p[0], p[3], c.Read(c.mod, uint32(p[1]), uint32(p[2])), true)
	}},
	{"[method]output-stream.write-zeroes", "iIi:", func(c *Call, p []uint64) { c.writeToStream(p[0], p[2], make([]byte, min(p[1], maxChunkBytes)), false) }},
	{"[method]output-stream.blocking-write-zeroes-and-flush", "iIi:", func(c *Call, p []uint64) { c.writeToStream(p[0], p[2], make([]byte, min(p[1], maxChunkBytes)), true) }},
	{"[method]output-stream.flush", "ii:", returnNoneOrOK},
	{"[method]output-stream.blocking-flush", "ii:", returnNoneOrOK},
	{"[method]output-stream.subscribe", "i:i", func(c *Call, p []uint64) { p[0] = c.subscribeToStream(getResource[outputStream](c, p[0])) }},
	{"[method]output-stream.splice", "iiIi:", func(c *Call, p []uint64) { streamSplice(c, p, false) }},
	{"[method]output-stream.blocking-splice", "iiIi:", func(c *Call, p []uint64) { streamSplice(c, p, true) }},
	{"[resource-drop]output-stream", "i:", dropResource},
}

// maxChunkBytes is the maximum number of bytes in one transfer.
const maxChunkBytes = 64 << 10

// maxBulkBytes replaces maxChunkBytes for a JavaScript program that collects a body. Each chunk takes a turn of its event loop.
const maxBulkBytes = 512 << 10

// inputStream is the input-stream resource of wasi:io.
type inputStream interface {
	ready() pollEvent // ready when data or EOF is available
	// read returns up to n available bytes, or io.EOF at the end.
	read(c *Call, n int) ([]byte, error)
}

// outputStream is the output-stream resource of wasi:io.
type outputStream interface {
	ready() pollEvent // ready when buffer space is available
	freeBytes() int   // number of bytes that can be written without blocking
	write(c *Call, b []byte) error
}

// putStreamError writes a stream-error: closed for io.EOF, and last-operation-failed otherwise.
func (c *Call) putStreamError(p uint64, at uint64, err error) {
	c.putUint8(p, 1)
	if errors.Is(err, io.EOF) {
		c.putUint8(p+at, 1)
		return
	}
	c.putUint8(p+at, 0)
	c.putUint32(p+at+4, c.addResource(err))
}

// readFromStream reads up to n bytes from a stream. It blocks only if wait is true.
func (c *Call) readFromStream(stream, n uint64, wait bool) ([]byte, error) {
	in := getResource[inputStream](c, stream)
	if n == 0 {
		return nil, nil
	}

	if body, ok := in.(*asyncBodyReader); ok && !wait {
		body.awaitArrivedData()
	}
	if wait {
		c.waitUntilReady(in.ready)
	} else if !in.ready().isReady() {
		return nil, nil
	}
	return c.readAvailable(in, n)
}

// readAvailable reads up to n bytes from a stream that is ready.
func (c *Call) readAvailable(in inputStream, n uint64) ([]byte, error) {
	if _, isFile := in.(*fileInputStream); !isFile {
		c.databaseFiles.AfterInput()
	}
	return in.read(c, int(min(n, maxChunkBytes)))
}

func streamRead(c *Call, p []uint64, wait bool) {
	b, err := c.readFromStream(p[0], p[1], wait)
	if err != nil {
		c.putStreamError(p[2], 4, err)
		return
	}
	c.putUint8(p[2], 0)
	putList(c, p[2]+4, b)
}

func streamSkip(c *Call, p []uint64, wait bool) {
	b, err := c.readFromStream(p[0], p[1], wait)
	if err != nil {
		c.putStreamError(p[2], 8, err)
		return
	}
	c.putUint8(p[2], 0)
	c.putUint64(p[2]+8, uint64(len(b)))
}

func checkWrite(c *Call, p []uint64) {
	c.putUint8(p[1], 0)
	c.putUint64(p[1]+8, uint64(getResource[outputStream](c, p[0]).freeBytes()))
}

// writeToStream writes all of b to a stream.
func (c *Call) writeToStream(stream, result uint64, b []byte, wait bool) {
	out := getResource[outputStream](c, stream)
	c.beforeWrite(out)
	for wait && len(b) > out.freeBytes() {
		n := out.freeBytes()
		if err := out.write(c, b[:n]); err != nil {
			c.putStreamError(result, 4, err)
			return
		}
		b = b[n:]
		c.waitUntilReady(out.ready)
	}
	if len(b) > out.freeBytes() {
		c.Trap("write of %d bytes exceeds the stream's capacity of %d", len(b), out.freeBytes())
	}
	if err := out.write(c, b); err != nil {
		c.putStreamError(result, 4, err)
		return
	}
	c.putUint8(result, 0)
}

func streamSplice(c *Call, p []uint64, wait bool) {
	out := getResource[outputStream](c, p[0])
	if wait {
		c.waitUntilReady(out.ready)
	}
	b, err := c.readFromStream(p[1], min(p[2], uint64(out.freeBytes())), wait)
	if err == nil {
		err = out.write(c, b)
	}
	if err != nil {
		c.putStreamError(p[3], 8, err)
		return
	}
	c.putUint8(p[3], 0)
	c.putUint64(p[3]+8, uint64(len(b)))
}

// stdio is a standard stream. Its state is in the Call, so its handle can be saved with a memory snapshot.
type stdio int

const (
	stdin stdio = iota
	stdout
	stderr
)

func (stdio) ready() pollEvent { return pollEvent{} }
func (stdio) freeBytes() int   { return math.MaxInt32 }

func (stdio) read(c *Call, n int) ([]byte, error) {
	if c.config.Input == "" {
		return nil, io.EOF
	}
	n = min(n, len(c.config.Input))
	b := []byte(c.config.Input[:n])
	c.config.Input = c.config.Input[n:]
	return b, nil
}

func (s stdio) write(c *Call, b []byte) error {
	level := slog.LevelInfo
	if s == stderr {
		level = slog.LevelWarn
		c.noteEngineWarning(b)
	}
	_, err := c.Log.Stream(level).Write(b)
	return err
}

// asyncBodyReader adapts a blocking reader to an input-stream. It reads in the background when the guest polls it.
type asyncBodyReader struct {
	in           io.Reader
	isClientBody bool              // this is the incoming request's body
	countBytes   func(n int) error // accounts for the bytes read
	onEOF        func()            // is called when the guest has read to the end; may be nil
	readAhead    []byte            // data that precedes buf; see Call.readAhead
	buf          []byte            // data that the guest has not consumed yet
	err          error             // returned once buf is drained
	flushDelay   time.Duration     // see enginerelay.go
	relays       bool              // see enginerelay.go
	readsToEnd   bool              // the guest collects the whole body, so it gains from chunks of up to maxBulkBytes
	unreadBytes  int64             // what in has left of a declared length; not positive if there is none
	spare        []byte            // see recycle
	readGrace    time.Duration     // what is left of maxReadGrace
	nextReadSize int               // buffer size for the next read
	readDone     chan struct{}     // closed once the background read has set buf and err; nil if idle
}

// maxIdleBodyReaders bounds the buffers that a request retains, however many calls it makes to its stores.
const maxIdleBodyReaders = 1024

// newBodyReader wraps an HTTP body in an input-stream that reads in the background.
func (c *Call) newBodyReader(in io.Reader, client bool, count func(int) error) *asyncBodyReader {
	if len(c.bodyReaders) >= maxIdleBodyReaders {
		c.bodyReaders = slices.DeleteFunc(c.bodyReaders, func(s *asyncBodyReader) bool { return !s.isClientBody && !s.readInProgress() })
	}

	s := &asyncBodyReader{in: in, isClientBody: client, countBytes: count, nextReadSize: 4 << 10}
	c.bodyReaders = append(c.bodyReaders, s)
	return s
}

func (s *asyncBodyReader) ready() pollEvent {
	if len(s.readAhead) > 0 {
		return pollEvent{}
	}
	return s.fill()
}

// maxReadGrace is the total time that the non-blocking reads of one request body may wait.
const maxReadGrace = 50 * time.Millisecond

// awaitArrivedData gives the background read time to finish. On other hosts, a non-blocking read returns the data that
// has already arrived, and some guests therefore never poll, and take an empty result for the end of the body.
func (s *asyncBodyReader) awaitArrivedData() {
	event := s.ready()
	if s.readGrace <= 0 || event.isReady() {
		return
	}

	start := time.Now()
	select {
	case <-event.done:
	case <-time.After(s.readGrace):
	}
	s.readGrace -= time.Since(start)
}

// fill starts a read if buf is empty, and returns its event.
func (s *asyncBodyReader) fill() pollEvent {
	if s.readDone != nil {
		if s.readInProgress() {
			return pollEvent{done: s.readDone}
		}
		s.readDone = nil
	}
	if len(s.buf) > 0 || s.err != nil {
		return pollEvent{}
	}
	size := s.nextReadSize
	if s.readsToEnd && s.unreadBytes > 0 {
		size = int(min(s.unreadBytes, maxBulkBytes))
	} else {
		s.nextReadSize = min(2*size, maxChunkBytes)
	}

	b, pending := slices.Grow(s.spare, size)[:size], make(chan struct{})
	s.spare = nil
	s.readDone = pending
	go func() {
		defer close(pending)
		defer panics.Recover(&s.err)
		n, err := 0, error(nil)
		for n == 0 && err == nil {
			n, err = s.in.Read(b)
		}
		s.buf, s.err = b[:n], err
		s.unreadBytes -= int64(n)
	}()
	return pollEvent{done: pending}
}

// recycle lets the next background read overwrite a chunk that nothing refers to any more.
func (s *asyncBodyReader) recycle(chunk []byte) { s.spare = chunk[:0] }

// readInProgress reports whether a background read has not finished yet.
func (s *asyncBodyReader) readInProgress() bool {
	return s.readDone != nil && !pollEvent{done: s.readDone}.isReady()
}

func (s *asyncBodyReader) read(_ *Call, n int) ([]byte, error) {
	if len(s.readAhead) > 0 {
		b := s.readAhead[:min(n, len(s.readAhead))]
		s.readAhead = s.readAhead[len(b):]
		return b, s.countBytes(len(b))
	}

	if len(s.buf) == 0 {
		if s.err != nil && s.onEOF != nil {
			s.onEOF()
		}
		return nil, s.err
	}
	b := s.buf[:min(n, len(s.buf))]
	s.buf = s.buf[len(b):]
	return b, s.countBytes(len(b))
}
