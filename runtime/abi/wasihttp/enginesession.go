package wasihttp

import (
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// Most RPC sessions between functions consist of one short text in each direction. The host frames those, so that a program
// needs no streams for them. The bytes between the functions are the same either way, and either side can continue with
// http.read and http.write. The other side is runtime/lang/js/platform/service-session.ts.

// openSession is http.call with sessionMode. The request's body begins with a text message, and stays open.
func (c *Call) openSession(call *hostcall.Call, f *jsFetch, r *http.Request, first []byte) (any, error) {
	f.service, f.skipDecoding = &serviceCall{isSession: true}, true
	f.upload.attachToRequest(r)
	if _, err := f.write(c, reqctx.TextMessage(first, false)); err != nil {
		return nil, err
	}
	return c.sendAndAnnounce(call, f, r)
}

// takeAnswer is http.reply for a session. If the whole response is one text message, it closes the exchange and returns that
// text. Otherwise it is http.response.
func (c *Call) takeAnswer(f *jsFetch, handle uint64) (any, error) {
	s := f.service
	text, rest, last, ok := reqctx.CutText(s.start)
	isComplete := ok && last && len(rest) == 0 && s.startErr == io.EOF
	if !isComplete {
		return f.openAfterStart(c)
	}

	if err := c.config.Outbound.Count(len(s.start)); err != nil {
		return nil, hostcall.NetworkError(err) // the program closes the handle
	}
	takeResource[*jsFetch](c, handle).release(c)
	return string(text), nil
}

// readFirstMessage implements http.firstMessage(), which is http.text for the first message of a session.
func readFirstMessage(c *Call, _ *hostcall.Call) (any, error) {
	s := c.requestBody()
	if !c.waitReadable(s, time.Now().Add(smallBodyReadTimeout)) || len(s.readAhead) > 0 {
		return nil, nil
	}

	text, rest, _, ok := reqctx.CutText(s.buf)
	if !ok {
		return nil, nil
	}
	s.buf = rest
	return string(text), nil
}

// respondWithMessage implements http.lastMessage(text), which responds to a session with its last message.
func respondWithMessage(c *Call, call *hostcall.Call) (any, error) {
	c.beginResponse(http.StatusOK, reqctx.ResponseHeaders, reqctx.TextMessage(call.Bytes(0), true), false)
	return nil, nil
}
