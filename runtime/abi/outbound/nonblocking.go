package outbound

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
)

// chunkBytes is the unit in which the bodies of a nonblocking request are buffered. Each direction holds at most three.
const chunkBytes = 16 << 10

// streams moves the bodies of a nonblocking request in the background, so that the guest never waits for them.
type streams struct {
	exchange   *exchange
	toSend     chan []byte // nil if the request has no body, or it is finished
	sendErr    atomic.Pointer[error]
	received   chan chunk
	stopped    chan struct{}
	goroutines sync.WaitGroup

	current chunk // what the guest is reading
}

// chunk is part of the response body, or the error that ends it.
type chunk struct {
	data []byte
	err  error
}

// makeNonblocking gives the latest request a handle that is also a descriptor. A shared instance may still hold the handle
// of an earlier invocation, so the numbers start at a random value, above those of files and sockets.
func (c *Call) makeNonblocking(x *exchange) (handle uint32) {
	if c.firstDescriptor == 0 {
		c.firstDescriptor = 1<<30 + 1<<20 + rand.Uint32N(1<<29)
	}
	handle = c.firstDescriptor + c.lastHandle
	delete(c.exchanges, c.lastHandle)
	c.exchanges[handle] = x

	s, wake := &streams{exchange: x, received: make(chan chunk, 2), stopped: make(chan struct{})}, c.Wake()
	x.streams = s
	s.goroutines.Go(func() { s.receive(wake) })
	if body := x.bodyWriter; body != nil {
		toSend := make(chan []byte, 2)
		s.toSend = toSend
		s.goroutines.Go(func() { s.send(body, toSend, wake) })
	}
	return handle
}

// Poll reports whether the descriptor fd is a nonblocking request, and whether it is ready for reading or writing.
func (c *Call) Poll(fd uint32, write bool) (ready, exists bool) {
	x := c.exchanges[fd]
	if x == nil || x.streams == nil {
		return false, false
	}
	switch s := x.streams; {
	case write:
		return s.toSend == nil || len(s.toSend) < cap(s.toSend), true
	case x.formattedResponseHead == "":
		return x.isDone(), true
	default:
		return len(s.current.data) > 0 || s.current.err != nil || len(s.received) > 0, true
	}
}

func (s *streams) receive(wake func()) {
	<-s.exchange.done
	wake()
	buf := make([]byte, chunkBytes)
	for {
		n, err := s.exchange.read(buf)
		select {
		case s.received <- chunk{bytes.Clone(buf[:n]), err}:
		case <-s.stopped:
			return
		}
		wake()
		if err != nil {
			return
		}
	}
}

// send keeps draining toSend after an error, so that a waiting guest learns of it.
func (s *streams) send(body *io.PipeWriter, toSend <-chan []byte, wake func()) {
	for data := range toSend {
		wake()
		if _, err := body.Write(data); err != nil {
			s.sendErr.CompareAndSwap(nil, &err)
		}
	}
	body.Close()
}

// read returns 0 and no error if nothing has arrived.
func (s *streams) read(buf []byte) (int, error) {
	if len(s.current.data) == 0 && s.current.err == nil && len(s.received) > 0 {
		s.current = <-s.received
	}
	if len(s.current.data) == 0 {
		return 0, s.current.err
	}
	n := copy(buf, s.current.data)
	s.current.data = s.current.data[n:]
	return n, nil
}

// writeNonblocking returns the number of bytes that it accepted, or an error code.
func (c *Call) writeNonblocking(s *streams, p []byte) int32 {
	switch err := s.sendErr.Load(); {
	case s.toSend == nil:
		return c.recordError(errNoBodyToWrite)
	case err != nil:
		return c.recordError(fmt.Errorf("send the request's body: %w", *err))
	case len(s.toSend) == cap(s.toSend):
		return wouldBlock
	}
	p = p[:min(len(p), chunkBytes)]
	if err := c.Count(len(p)); err != nil {
		s.exchange.bodyWriter.CloseWithError(err)
		return c.recordError(err)
	}
	s.toSend <- bytes.Clone(p)
	return int32(len(p))
}

var errNoBodyToWrite = errors.New("cannot write the request body: the request has no body, or the body is already finished")

func (s *streams) finishBody() {
	if s.toSend != nil {
		close(s.toSend)
		s.toSend = nil
	}
}

// stop waits for the goroutines of a request that has been canceled.
func (s *streams) stop() {
	close(s.stopped)
	s.finishBody()
	s.goroutines.Wait()
}
