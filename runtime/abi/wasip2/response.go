package wasip2

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee/runtime/abi"
)

var outgoingFunctions = slices.Concat(requestFunctions, []function{
	{"[constructor]outgoing-response", "i:i", func(c *Call, p []uint64) {
		p[0] = c.put(&outgoingResponse{header: take[*fields](c, p[0]), status: http.StatusOK})
	}},
	{"[method]outgoing-response.status-code", "i:i", func(c *Call, p []uint64) { p[0] = get[*outgoingResponse](c, p[0]).status }},
	{"[method]outgoing-response.set-status-code", "ii:i", func(c *Call, p []uint64) {
		r := get[*outgoingResponse](c, p[0])
		if p[0] = 1; p[1] >= 100 && p[1] <= 999 {
			p[0], r.status = 0, p[1]
		}
	}},
	{"[method]outgoing-response.headers", "i:i", func(c *Call, p []uint64) { p[0] = c.put(get[*outgoingResponse](c, p[0]).header.view()) }},
	{"[method]outgoing-response.body", "ii:", func(c *Call, p []uint64) {
		r := get[*outgoingResponse](c, p[0])
		if r.body != nil {
			c.put8(p[1], 1)
			return
		}
		r.body = &outgoingBody{}
		r.body.sink = &replySink{call: c, body: r.body}
		c.putHandle(p[1], r.body)
	}},
	{"[resource-drop]outgoing-response", "i:", drop},
	{"[static]response-outparam.set", "iiiiIiiii:", setResponse},
	{"[resource-drop]response-outparam", "i:", drop},

	{"[method]outgoing-body.write", "ii:", func(c *Call, p []uint64) {
		b := get[*outgoingBody](c, p[0])
		if b.opened {
			c.put8(p[1], 1)
			return
		}
		b.opened = true
		c.putHandle(p[1], b.sink)
	}},
	{"[static]outgoing-body.finish", "iiii:", func(c *Call, p []uint64) {
		b := take[*outgoingBody](c, p[0])
		if b.ended = true; p[1] != 0 {
			b.trailer = take[*fields](c, p[2]).Map()
		}
		b.sink.finish(c)
		c.put8(p[3], 0)
	}},
	{"[resource-drop]outgoing-body", "i:", drop},
})

// view returns a read-only view of f.
func (f *fields) view() *fields { return &fields{Fields: f.Fields, fixed: true} }

type outgoingResponse struct {
	header *fields
	status uint64
	body   *outgoingBody // nil until the guest requests the body
}

// outgoingBody is the body of the guest's response or of an outbound request.
type outgoingBody struct {
	sink    sink
	opened  bool
	wrote   bool // at least one byte was written
	ended   bool // finish was called
	dropped bool // dropped without calling finish
	trailer http.Header
}

// sink is the destination of an outgoing body.
type sink interface {
	output
	finish(c *Call)
	abort()
}

// complete reports whether the body was fully written. An untouched body counts as complete, because the JavaScript
// engine leaves it that way when a handler fails.
func (b *outgoingBody) complete() bool { return b == nil || b.ended || !b.wrote && !b.dropped }

func (b *outgoingBody) drop(*Call) {
	b.dropped = true
	b.sink.abort()
}

// replySink receives a response body. It buffers data written before the response is set.
type replySink struct {
	call  *Call
	body  *outgoingBody
	early []byte
}

func (s *replySink) sent() bool { return s.call.set && s.call.reply == s.body }

func (s *replySink) ready() event { return event{} }

func (s *replySink) room() int {
	if s.sent() {
		return 1 << 20
	}
	return int(s.call.Limits.Buffer) - len(s.early)
}

func (s *replySink) write(c *Call, b []byte) (err error) {
	s.body.wrote = s.body.wrote || len(b) > 0
	if !s.sent() {
		s.early = c.Keep(s.early, b)
		return nil
	}
	c.Await(func() { err = c.Answer.Write(b) })
	c.Must(err)
	return nil
}

func (s *replySink) finish(c *Call) {
	if s.sent() {
		for name, values := range s.body.trailer {
			c.Answer.Trailer().Map()[name] = values
		}
	}
}

func (s *replySink) abort() {}

// setResponse implements response-outparam.set (outparam, result<outgoing-response, error-code>).
func setResponse(c *Call, p []uint64) {
	take[outparam](c, p[0])
	if c.engine.responded {
		return
	}
	if c.set = true; p[1] != 0 {
		c.refusal = httpError(p[2])
		return
	}
	r := take[*outgoingResponse](c, p[2])
	c.Must(c.Answer.SetStatus(int(r.status)))
	for name, values := range r.header.Map() {
		c.Answer.Header().Map()[name] = values
	}
	if c.reply = r.body; r.body == nil {
		return
	}
	s, ok := r.body.sink.(*replySink)
	if !ok {
		c.Fail(&abi.GuestError{Kind: abi.Trap, Detail: fmt.Sprintf("invalid response body type %T", r.body.sink)})
	}
	if len(s.early) > 0 {
		early := s.early
		s.early = nil
		c.Must(s.write(c, early))
	}
	if r.body.ended {
		s.finish(c)
	}
}
