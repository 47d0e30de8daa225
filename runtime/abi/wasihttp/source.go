package wasihttp

import (
	"io"
	"net/http"
)

// source is what the readable end of a stream or future reads from: a pipe, or one of the host's types in this file.
type source interface {
	ready() pollEvent
	// copyTo stores up to n elements of a ready source in guest memory.
	copyTo(c *Call, at, n uint64) (result uint64)
	close(c *Call)
}

// byteSource is a stream<u8>, which the host can read too.
type byteSource interface {
	source
	inputStream
}

// addReader returns the handle of a new readable end.
func (c *Call) addReader(kind waitableKind, s source) uint64 {
	w := &waitable{kind: kind, source: s}
	if p, ok := s.(*pipe); ok {
		p.reader = w
	}
	return c.addWaitable(w)
}

// putStreamAndFuture writes a tuple<stream, future>.
func (c *Call) putStreamAndFuture(at uint64, stream, future source) {
	c.putUint32(at, c.addReader(streamReader, stream))
	c.putUint32(at+4, c.addReader(futureReader, future))
}

func (c *Call) takeByteSource(handle uint64) byteSource {
	s, ok := c.takeWaitable(handle, streamReader).source.(byteSource)
	if !ok {
		c.Trap("handle %d is not a stream of bytes", handle)
	}
	return s
}

// hostStream presents an input-stream of WASI 0.2 as a stream<u8>.
type hostStream struct {
	in    inputStream     // nil once the stream has ended
	onEnd func(err error) // receives io.EOF, the error of a read, or nil if the reader gave up
}

func (s *hostStream) ready() pollEvent {
	if s.in == nil {
		return pollEvent{}
	}
	return s.in.ready()
}

func (s *hostStream) read(c *Call, n int) ([]byte, error) {
	if s.in == nil {
		return nil, io.EOF
	}
	b, err := c.readAvailable(s.in, uint64(n))
	if err != nil {
		s.end(err)
	}
	return b, err
}

func (s *hostStream) copyTo(c *Call, at, n uint64) uint64 {
	b, err := s.read(c, int(n))
	if err != nil {
		return copyDropped // the stream's future has the cause
	}
	c.Write(c.mod, uint32(at), b)
	return copied(uint64(len(b)))
}

func (s *hostStream) close(*Call) { s.end(nil) }

func (s *hostStream) end(err error) {
	if s.in != nil {
		s.in = nil
		s.onEnd(err)
	}
}

// listStream is a stream whose elements are known in advance.
type listStream struct {
	next, length, elementSize int
	put                       func(at uint64, i int)
	release                   func()
}

// addListStream returns the handle of a stream of n elements, which put stores in guest memory. It calls release when
// the stream is dropped.
func (c *Call) addListStream(n, elementSize int, put func(at uint64, i int), release func()) uint64 {
	return c.addReader(streamReader, &listStream{length: n, elementSize: elementSize, put: put, release: release})
}

func (s *listStream) ready() pollEvent { return pollEvent{} }
func (s *listStream) close(*Call)      { s.release() }

func (s *listStream) copyTo(c *Call, at, n uint64) uint64 {
	if s.next == s.length {
		return copyDropped
	}

	first, count := s.next, min(int(n), s.length-s.next)
	s.next += count
	c.Pay(count * s.elementSize)
	for i := range count {
		s.put(at+uint64(i*s.elementSize), first+i)
	}
	return copied(uint64(count))
}

// outcome is a future with which the host reports how a transfer has ended.
type outcome struct {
	settled bool
	err     error
	trailer http.Header                // set only at the end of an HTTP body
	put     func(at uint64, err error) // stores the value, whose type depends on the interface
}

// addReadyFuture returns the handle of a future whose value put stores in guest memory.
func (c *Call) addReadyFuture(put func(at uint64)) uint64 {
	return c.addReader(futureReader, &outcome{settled: true, put: func(at uint64, _ error) { put(at) }})
}

// settle resolves the future, unless it is resolved already. io.EOF counts as success.
func (o *outcome) settle(err error) {
	if !o.settled && err != io.EOF {
		o.err = err
	}
	o.settled = true
}

func (o *outcome) ready() pollEvent { return readyIf(o.settled) }
func (o *outcome) close(*Call)      {}

func (o *outcome) copyTo(_ *Call, at, _ uint64) uint64 {
	o.put(at, o.err)
	return copyCompleted
}

// startCopy starts a job that copies a stream to an output-stream of WASI 0.2, closes the stream and calls done.
func (c *Call) startCopy(out outputStream, in byteSource, done func(error)) {
	ready := func() pollEvent {
		if e := out.ready(); !e.isReady() {
			return e
		}
		return in.ready()
	}

	c.startJob(ready, func() bool {
		atEnd, err := c.copyChunk(out, in)
		if !atEnd && err == nil {
			return false
		}
		in.close(c)
		done(err)
		return true
	})
}

func (c *Call) copyChunk(out outputStream, in inputStream) (atEnd bool, err error) {
	b, err := in.read(c, out.freeBytes())
	if err == io.EOF {
		return true, nil
	}
	if err != nil {
		return false, err
	}

	if _, fromGuest := in.(*pipe); !fromGuest { // Reading guest memory has been paid for.
		c.Pay(len(b))
	}
	c.beforeWrite(out)
	err = out.write(c, b)
	if err == io.EOF { // the receiver has stopped reading
		err = io.ErrUnexpectedEOF
	}
	return false, err
}
