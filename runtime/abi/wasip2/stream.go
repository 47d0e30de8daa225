package wasip2

import (
	"errors"
	"io"
	"log/slog"
	"math"
)

var errorFunctions = []function{
	{"[method]error.to-debug-string", "ii:", func(c *Call, p []uint64) { putList(c, p[1], get[error](c, p[0]).Error()) }},
	{"[resource-drop]error", "i:", drop},
}

var streamFunctions = []function{
	{"[method]input-stream.read", "iIi:", func(c *Call, p []uint64) { read(c, p, false) }},
	{"[method]input-stream.blocking-read", "iIi:", func(c *Call, p []uint64) { read(c, p, true) }},
	{"[method]input-stream.skip", "iIi:", func(c *Call, p []uint64) { skip(c, p, false) }},
	{"[method]input-stream.blocking-skip", "iIi:", func(c *Call, p []uint64) { skip(c, p, true) }},
	{"[method]input-stream.subscribe", "i:i", func(c *Call, p []uint64) { p[0] = c.put(pollable(get[input](c, p[0]).ready)) }},
	{"[resource-drop]input-stream", "i:", drop},

	{"[method]output-stream.check-write", "ii:", checkWrite},
	{"[method]output-stream.write", "iiii:", func(c *Call, p []uint64) { c.write(p[0], p[3], c.Read(c.mod, uint32(p[1]), uint32(p[2])), false) }},
	{"[method]output-stream.blocking-write-and-flush", "iiii:", func(c *Call, p []uint64) { c.write(p[0], p[3], c.Read(c.mod, uint32(p[1]), uint32(p[2])), true) }},
	{"[method]output-stream.write-zeroes", "iIi:", func(c *Call, p []uint64) { c.write(p[0], p[2], make([]byte, min(p[1], chunk)), false) }},
	{"[method]output-stream.blocking-write-zeroes-and-flush", "iIi:", func(c *Call, p []uint64) { c.write(p[0], p[2], make([]byte, min(p[1], chunk)), true) }},
	{"[method]output-stream.flush", "ii:", none},
	{"[method]output-stream.blocking-flush", "ii:", none},
	{"[method]output-stream.subscribe", "i:i", func(c *Call, p []uint64) { p[0] = c.put(pollable(get[output](c, p[0]).ready)) }},
	{"[method]output-stream.splice", "iiIi:", func(c *Call, p []uint64) { splice(c, p, false) }},
	{"[method]output-stream.blocking-splice", "iiIi:", func(c *Call, p []uint64) { splice(c, p, true) }},
	{"[resource-drop]output-stream", "i:", drop},
}

// chunk is the maximum number of bytes in one transfer.
const chunk = 64 << 10

// input is an input-stream.
type input interface {
	ready() event // ready when data or EOF is available
	// read returns up to n available bytes, or io.EOF at the end.
	read(c *Call, n int) ([]byte, error)
}

// output is an output-stream.
type output interface {
	ready() event // ready when buffer space is available
	room() int    // how much may be written now
	write(c *Call, b []byte) error
}

// putStreamError writes a stream-error: closed for io.EOF, and last-operation-failed otherwise.
func (c *Call) putStreamError(p uint64, at uint64, err error) {
	c.put8(p, 1)
	if errors.Is(err, io.EOF) {
		c.put8(p+at, 1)
		return
	}
	c.put8(p+at, 0)
	c.put32(p+at+4, c.put(err))
}

// take reads up to n bytes from a stream. It blocks only if wait is true.
func (c *Call) take(stream, n uint64, wait bool) ([]byte, error) {
	in := get[input](c, stream)
	if n == 0 {
		return nil, nil
	}
	if wait {
		c.wait(in.ready)
	} else if !in.ready().isReady() {
		return nil, nil
	}
	return in.read(c, int(min(n, chunk)))
}

func read(c *Call, p []uint64, wait bool) {
	b, err := c.take(p[0], p[1], wait)
	if err != nil {
		c.putStreamError(p[2], 4, err)
		return
	}
	c.put8(p[2], 0)
	putList(c, p[2]+4, b)
}

func skip(c *Call, p []uint64, wait bool) {
	b, err := c.take(p[0], p[1], wait)
	if err != nil {
		c.putStreamError(p[2], 8, err)
		return
	}
	c.put8(p[2], 0)
	c.put64(p[2]+8, uint64(len(b)))
}

func checkWrite(c *Call, p []uint64) {
	c.put8(p[1], 0)
	c.put64(p[1]+8, uint64(get[output](c, p[0]).room()))
}

// write writes all of b to a stream.
func (c *Call) write(stream, result uint64, b []byte, wait bool) {
	out := get[output](c, stream)
	for wait && len(b) > out.room() {
		n := out.room()
		if err := out.write(c, b[:n]); err != nil {
			c.putStreamError(result, 4, err)
			return
		}
		b = b[n:]
		c.wait(out.ready)
	}
	if len(b) > out.room() {
		c.Trap("write of %d bytes exceeds the stream's capacity of %d", len(b), out.room())
	}
	if err := out.write(c, b); err != nil {
		c.putStreamError(result, 4, err)
		return
	}
	c.put8(result, 0)
}

func splice(c *Call, p []uint64, wait bool) {
	out := get[output](c, p[0])
	if wait {
		c.wait(out.ready)
	}
	b, err := c.take(p[1], min(p[2], uint64(out.room())), wait)
	if err == nil {
		err = out.write(c, b)
	}
	if err != nil {
		c.putStreamError(p[3], 8, err)
		return
	}
	c.put8(p[3], 0)
	c.put64(p[3]+8, uint64(len(b)))
}

// stdio is a standard stream. Its state is in the Call, so its handle can be saved with an image.
type stdio int

const (
	stdin stdio = iota
	stdout
	stderr
)

func (stdio) ready() event { return event{} }
func (stdio) room() int    { return math.MaxInt32 }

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
	}
	_, err := c.Log.Stream(level).Write(b)
	return err
}

// source adapts a blocking reader to an input-stream. It reads in the background when the guest polls it.
type source struct {
	in      io.Reader
	client  bool              // this is the incoming request's body
	count   func(n int) error // accounts for the bytes read
	ended   func()            // is called when the guest has read to the end; may be nil
	buf     []byte            // data that the guest has not consumed yet
	err     error             // returned once buf is drained
	size    int               // buffer size for the next read
	pending chan struct{}     // closed once the background read has set buf and err; nil if idle
}

// body returns the stream of a body.
func (c *Call) body(in io.Reader, client bool, count func(int) error) *source {
	s := &source{in: in, client: client, count: count, size: 4 << 10}
	c.bodies = append(c.bodies, s)
	return s
}

func (s *source) ready() event {
	if s.pending != nil {
		if s.waits() {
			return event{done: s.pending}
		}
		s.pending = nil
	}
	if len(s.buf) > 0 || s.err != nil {
		return event{}
	}
	b, pending := make([]byte, s.size), make(chan struct{})
	s.size = min(2*s.size, chunk)
	s.pending = pending
	go func() {
		defer close(pending)
		n, err := 0, error(nil)
		for n == 0 && err == nil {
			n, err = s.in.Read(b)
		}
		s.buf, s.err = b[:n], err
	}()
	return event{done: pending}
}

// waits reports whether a read is under way.
func (s *source) waits() bool {
	return s.pending != nil && !event{done: s.pending}.isReady()
}

func (s *source) read(_ *Call, n int) ([]byte, error) {
	if len(s.buf) == 0 {
		if s.err != nil && s.ended != nil {
			s.ended()
		}
		return nil, s.err
	}
	b := s.buf[:min(n, len(s.buf))]
	s.buf = s.buf[len(b):]
	return b, s.count(len(b))
}
