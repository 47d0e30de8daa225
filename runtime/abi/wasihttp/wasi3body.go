package wasihttp

import (
	"io"
	"net/http"
)

// content is the body of a request or response in WASI 0.3. The guest or the host may feed either of its sources.
type content struct {
	data     byteSource // nil if there is no body
	trailers source     // a future<result<option<trailers>, error-code>>
	sent     outcome    // tells the creator of the message whether it was delivered
}

// takeContent takes the flattened arguments (option<stream<u8>>, future).
func (c *Call) takeContent(p []uint64) *content {
	b := &content{trailers: c.takeWaitable(p[2], futureReader).source, sent: outcome{put: c.putHTTPResult}}
	if own, ok := b.trailers.(*pipe); ok {
		own.hasTrailers = true
	}
	if p[0] != 0 {
		b.data = c.takeByteSource(p[1])
	}
	return b
}

// incomingContent adapts a body that arrives from the network.
func (c *Call) incomingContent(body *incomingBody) *content {
	end := &outcome{}
	end.put = func(at uint64, err error) { c.putTrailers(at, end.trailer, err) }

	onEnd := func(err error) {
		if err == io.EOF {
			end.trailer = body.trailer()
		}
		end.settle(err)
		body.drop(c)
	}
	return &content{data: &hostStream{in: body.source, onEnd: onEnd}, trailers: end}
}

// consume implements consume-body. The guest reports through the future verdict whether it could process the body.
func (b *content) consume(c *Call, verdict, result uint64) {
	future := c.takeWaitable(verdict, futureReader).source
	c.whenReady(future.ready, func() { b.sent.settle(c.takeHTTPResult(future)) })

	if b.data == nil {
		b.data = &hostStream{}
	}
	c.putStreamAndFuture(result, b.data, b.trailers)
}

// transmit feeds the content to a body of WASI 0.2, so that both versions share the limits and gates behind it.
func (b *content) transmit(c *Call, to *outgoingBody, done func(error)) {
	t := &transmission{call: c, from: b, to: to, done: done, dataEnded: b.data == nil}
	c.startJob(t.ready, t.step)
}

// transmission is a content on its way to a body. It takes the trailers whenever they come, because an error in their
// place ends the exchange, and Rust's SDK closes the stream of a failed body only after that error has been taken.
type transmission struct {
	call *Call
	from *content
	to   *outgoingBody
	done func(error)

	dataEnded, hasTrailers bool
	trailer                http.Header
}

func (t *transmission) trailersAreDue() bool {
	return !t.hasTrailers && t.from.trailers.ready().isReady()
}

func (t *transmission) clientHasLeft() bool {
	return t.to == t.call.responseBody && t.call.Answer.Client.Err() != nil
}

func (t *transmission) ready() pollEvent {
	if due := t.trailersAreDue() || t.clientHasLeft(); due || t.dataEnded {
		return readyIf(due)
	}
	if e := t.to.sink.ready(); !e.isReady() {
		return e
	}
	return t.from.data.ready()
}

func (t *transmission) step() (ended bool) {
	var err error
	switch {
	case t.trailersAreDue():
		t.hasTrailers = true
		t.trailer, err = t.call.takeTrailers(t.from.trailers)
	case t.clientHasLeft():
		err = httpError(httpErrConnectionTerminated)
	default:
		t.dataEnded, err = t.call.copyChunk(t.to.sink, t.from.data)
	}

	ended = err != nil || (t.dataEnded && t.hasTrailers)
	if ended {
		t.end(err)
	}
	return ended
}

func (t *transmission) end(err error) {
	c, to := t.call, t.to
	t.from.closeSources(c)
	t.done(err)
	if err != nil {
		to.failure = err
		to.drop(c)
		return
	}

	to.trailer, to.finished = t.trailer, true
	to.sink.finish(c)
}

// discard releases the content of a dropped message. b is nil for a message of WASI 0.2.
func (b *content) discard(c *Call) {
	if b == nil {
		return
	}
	b.closeSources(c)
	b.sent.settle(nil)
}

func (b *content) closeSources(c *Call) {
	if b.data != nil {
		b.data.close(c)
	}
	b.trailers.close(c)
}

// takeHTTPResult reads a ready future of a result, and returns its error-code or nil.
func (c *Call) takeHTTPResult(future source) error {
	switch f := future.(type) {
	case *outcome:
		return f.err
	case *pipe:
		if at := f.takeValue(c); c.getUint8(at) != 0 {
			return c.getHTTPError(at + 8)
		}
	}
	return nil
}

// takeTrailers reads a ready future<result<option<trailers>, error-code>>.
func (c *Call) takeTrailers(future source) (http.Header, error) {
	if err := c.takeHTTPResult(future); err != nil {
		return nil, err
	}

	switch f := future.(type) {
	case *outcome:
		return f.trailer, nil
	case *pipe:
		if c.getUint8(f.at+8) != 0 {
			return takeResource[*headerFields](c, c.getUint32(f.at+12)).Map(), nil
		}
	}
	return nil, nil
}

// putHTTPResult writes a result<_, error-code>.
func (c *Call) putHTTPResult(at uint64, err error) {
	c.putUint8(at, 0)
	if err != nil {
		c.putUint8(at, 1)
		c.putHTTPError(at+8, err)
	}
}

// putTrailers writes a result<option<trailers>, error-code>.
func (c *Call) putTrailers(at uint64, trailer http.Header, err error) {
	c.putHTTPResult(at, err)
	if err != nil {
		return
	}

	c.putUint8(at+8, 0)
	if len(trailer) > 0 {
		c.putUint8(at+8, 1)
		c.putUint32(at+12, c.addResource(c.immutableFields(trailer)))
	}
}
