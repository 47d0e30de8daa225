package wasihttp

import (
	"bytes"
	"cmp"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// The bindings of JavaScript call the node's services with http.call and http.reply. Each takes one string, because
// that is cheapest for the program. The other side is callService in runtime/lang/js/runtime/exchange.ts.

// serviceCall is the part of a jsFetch that http.call has started.
type serviceCall struct {
	wantedHeaders string // lowercase names, separated by commas
	isSession     bool

	// The request's goroutine sets these before the response counts as arrived.
	start    []byte // the beginning of the body
	startErr error  // io.EOF if that is the whole body
}

// The other uses of http.call. A header's name cannot have a colon.
const (
	fetchMode   = ":fetch"   // the request is that of http.fetch without raw, and http.reply is http.response
	sessionMode = ":session" // see enginesession.go
)

// A reply with headers has its text within JSON, which is dearer for each byte than reading a longer body in chunks.
const maxTextBesideHeaders = 4 << 10

// startServiceCall implements http.call(message, body), which is http.fetch with raw, followed by http.answered. The message
// has a line each for the method, the URL and the wanted headers of the response. Then come the lines of the request's
// headers, an empty line, and the body unless that is the second argument. fetchMode or sessionMode may replace the wanted
// headers.
func startServiceCall(c *Call, call *hostcall.Call) (any, error) {
	method, rest, _ := bytes.Cut(call.Bytes(0), []byte("\n"))
	target, rest, _ := bytes.Cut(rest, []byte("\n"))
	head, body, _ := bytes.Cut(rest, []byte("\n\n"))
	wanted, headers, _ := strings.Cut(string(head), "\n")
	if call.Has(1) {
		body = call.Bytes(1)
	}

	f, r, err := c.newFetch(string(method), string(target), headers)
	if err != nil {
		return nil, err
	}
	switch wanted {
	case fetchMode:
		hostcall.PreferGzip(r.Header)
		return c.sendShort(call, f, r, body)
	case sessionMode:
		return c.openSession(call, f, r, body)
	}
	f.service, f.skipDecoding = &serviceCall{wantedHeaders: wanted}, true
	return c.sendShort(call, f, r, body)
}

func (c *Call) sendShort(call *hostcall.Call, f *jsFetch, r *http.Request, body []byte) (any, error) {
	if err := c.setBody(r, body); err != nil {
		return nil, err
	}
	return c.sendAndAnnounce(call, f, r)
}

func (c *Call) sendAndAnnounce(call *hostcall.Call, f *jsFetch, r *http.Request) (any, error) {
	handle, err := c.sendFetch(f, r)
	if err == nil {
		call.Announce(f.answered())
	}
	return handle, err
}

// readStart reads a short body ahead, so that the program waits only once, and other work goes on meanwhile.
func (s *serviceCall) readStart(r *http.Request, resp *http.Response) {
	limit := int64(maxChunkBytes)
	if s.wantedHeaders != "" {
		limit = maxTextBesideHeaders
	}

	switch {
	case s.isSession && (resp.ContentLength < 0 || !reqctx.IsRPCSession(resp.Header)): // the callee may be waiting for the caller
	case r.Method == http.MethodHead:
		s.startErr = io.EOF
	case resp.ContentLength <= limit && resp.StatusCode != http.StatusSwitchingProtocols:
		start := bytes.NewBuffer(make([]byte, 0, max(resp.ContentLength, 0)+bytes.MinRead))
		n, err := start.ReadFrom(io.LimitReader(resp.Body, limit+1))
		s.start, s.startErr = start.Bytes(), err
		if n <= limit {
			s.startErr = cmp.Or(err, io.EOF)
		}
	}
}

// serviceReply is a result of http.reply.
type serviceReply struct {
	Status  int               `json:"status"`
	Headers map[string]string `json:"headers"`
	Text    string            `json:"text"`
	Length  *int64            `json:"length,omitempty"` // set if the body is left to http.read; -1 if unknown
}

// takeServiceReply implements http.reply(handle). If the body is a short text, it closes the exchange. The result is then
// only that text if the status is 200 and no headers are wanted. Any other result is a serviceReply.
func takeServiceReply(c *Call, call *hostcall.Call) (any, error) {
	f, handle := c.fetchByTextHandle(call)
	if f.service == nil {
		return f.openResponse(c)
	}
	resp, err := f.response(c)
	if err != nil {
		return nil, err
	}

	s := f.service
	if s.isSession {
		return c.takeAnswer(f, handle)
	}

	reply := serviceReply{Status: resp.StatusCode, Headers: c.namedHeaders(resp.Header, s.wantedHeaders)}
	if s.startErr != io.EOF || !utf8.Valid(s.start) {
		head, err := f.openAfterStart(c)
		if err != nil {
			return nil, err
		}
		reply.Length = &head.Length
		return reply, nil
	}

	if err := c.config.Outbound.Count(len(s.start)); err != nil {
		return nil, hostcall.NetworkError(err) // the program closes the handle
	}
	takeResource[*jsFetch](c, handle).release(c)
	reply.Text = string(s.start)
	if reply.Status == http.StatusOK && s.wantedHeaders == "" {
		return reply.Text, nil
	}
	return reply, nil
}

// openAfterStart is openResponse for a body whose start has been read ahead.
func (f *jsFetch) openAfterStart(c *Call) (*responseHead, error) {
	head, err := f.openResponse(c)
	if err != nil {
		return nil, err
	}
	f.body.buf, f.body.err = f.service.start, f.service.startErr
	f.service = nil
	return head, nil
}

// takeReplyText implements http.replyText(handle), which is http.text for a short, unread response of a known length. With
// the text, it closes the exchange. The result is false if the program has to ask again after http.readable, and null if
// http.read has the body or its error.
func takeReplyText(c *Call, call *hostcall.Call) (any, error) {
	f, handle := c.fetchByTextHandle(call)
	s := f.body
	if s == nil {
		return nil, nil
	}

	// The end of the body has to be seen too: closing the exchange before it would cut the callee off.
	if s.readDone == nil {
		resp, _ := f.request.Result() // the body shows that it has no error
		s.in, s.nextReadSize = fullReader{s.in}, int(min(max(resp.ContentLength, 0), maxChunkBytes))+1
	}
	if !c.waitReadable(s, time.Now().Add(smallBodyReadTimeout)) {
		return false, nil
	}
	if s.err != io.EOF {
		return nil, nil
	}

	text := s.buf
	s.buf = nil
	if s.err = s.countBytes(len(text)); s.err != nil {
		return nil, nil
	}
	takeResource[*jsFetch](c, handle).release(c)
	return strings.TrimPrefix(string(text), "\ufeff"), nil
}

// fullReader fills each buffer, unless the body ends or fails first.
type fullReader struct{ io.Reader }

func (r fullReader) Read(p []byte) (total int, err error) {
	for total < len(p) && err == nil {
		var n int
		n, err = r.Reader.Read(p[total:])
		total += n
	}
	return total, err
}

func (c *Call) namedHeaders(h http.Header, names string) map[string]string {
	found := map[string]string{}
	for name := range strings.SplitSeq(names, ",") {
		if values := h.Values(name); len(values) > 0 {
			found[name] = c.decodeHeaderValue(strings.Join(values, ", "))
		}
	}
	return found
}

// exchangeWithService implements http.exchange(head, body), which is Python's http.call and http.reply in one blocking step.
// The head has a line each for the method, the authority and the target, and then the lines of the headers. The result is a
// line with the status, one line each for the lowercase name and the value of every header, a zero byte, and the body.
//
// It returns null if it has not sent the request, so that the program uses wasi:http, which also gives the reason. The code of a
// later error is the name of its wasi:http error-code, or "incomplete" if the body has failed.
func exchangeWithService(c *Call, call *hostcall.Call) (any, error) {
	method, rest, _ := strings.Cut(call.String(0), "\n")
	authority, rest, _ := strings.Cut(rest, "\n")
	target, headers, _ := strings.Cut(rest, "\n")
	u, err := url.Parse("http://" + authority + target)
	header := abi.NewFields(nil, c.Limits)
	isValid := err == nil && u.Host == authority && len(target) <= c.Limits.HeaderBytes && c.addHeaders(&header, headers) == nil
	if !isValid || !abi.Token(method) || !hasBoundedResponse(method, authority) {
		return nil, nil
	}

	r := &http.Request{Method: method, URL: u, Header: header.Map(), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1}
	c.databaseFiles.BeforeOutput()
	if c.setBody(r, call.Bytes(1)) != nil {
		return nil, nil
	}
	sent, err := c.sendRequest(c.ctx, r, nil)
	if err != nil {
		return nil, nil
	}

	resp, body, err := c.readStoreResponse(sent)
	c.databaseFiles.AfterInput()
	switch {
	case resp == nil:
		return nil, hostcall.Errorf(httpErrorOf(err).Error(), "%v", c.logOutboundError(err))
	case err != nil:
		return nil, hostcall.Errorf("incomplete", "%v", err)
	}
	head := appendHeaderLines(strconv.AppendInt(nil, int64(resp.StatusCode), 10), resp.Header)
	return slices.Concat(head, []byte{0}, body), nil
}

// hasBoundedResponse reports whether a service of the node answers a request, and limits the size of its response. Any other
// body must be streamed, because the function's memory limit does not cover what the node holds.
func hasBoundedResponse(method, host string) bool {
	return strings.HasSuffix(host, ".state.internal") || strings.HasSuffix(host, ".queue.internal") ||
		strings.HasSuffix(host, ".blob.internal") && method != http.MethodGet
}

// Bundles that were built before release 0.11 call the following operations instead.

// postText implements http.postText(message), a cheaper form of http.fetch with raw, followed by http.answered. The
// message consists of a line with the URL, and the body.
func postText(c *Call, call *hostcall.Call) (any, error) {
	target, body, _ := bytes.Cut(call.Bytes(0), []byte("\n"))
	return c.callService(call, http.MethodPost, string(target), body)
}

// getValue implements http.getValue(url), which is http.postText for a GET.
func getValue(c *Call, call *hostcall.Call) (any, error) {
	return c.callService(call, http.MethodGet, call.String(0), nil)
}

func (c *Call) callService(call *hostcall.Call, method, target string, body []byte) (any, error) {
	f, r, err := c.newFetch(method, target, "")
	if err != nil {
		return nil, err
	}
	f.skipDecoding = true
	return c.sendShort(call, f, r, body)
}

// takeResponseText implements http.takeText(handle), whose argument is a string. It returns a body of at most one chunk
// and closes the exchange. If the body is larger or of unknown length, it does nothing and returns null. It blocks the
// program while it reads, so it suits services whose responses are already in memory.
func takeResponseText(c *Call, call *hostcall.Call) (any, error) {
	f, handle := c.fetchByTextHandle(call)
	resp, err := f.response(c)
	if err != nil || resp.ContentLength <= 0 || resp.ContentLength > maxChunkBytes {
		return nil, err
	}
	body := make([]byte, resp.ContentLength)
	c.Await(func() {
		_, err = io.ReadFull(resp.Body, body)
		f.request.Close()
	})
	if err = cmp.Or(err, c.config.Outbound.Count(len(body))); err != nil {
		return nil, hostcall.NetworkError(err) // the program closes the handle
	}
	takeResource[*jsFetch](c, handle)
	return string(body), nil
}

// takeValue implements http.takeValue(handle), whose argument is a string. If a short body has arrived, it closes the
// exchange and returns the body for status 200, or null for 404. Otherwise it is http.response.
func takeValue(c *Call, call *hostcall.Call) (any, error) {
	f, handle := c.fetchByTextHandle(call)
	head, err := f.openResponse(c)
	if err != nil || (head.Status != http.StatusOK && head.Status != http.StatusNotFound) {
		return head, err
	}
	text, err := c.readSmallText(f.body, head.Length)
	if err != nil || text == nil {
		return head, err
	}
	takeResource[*jsFetch](c, handle).release(c)
	if head.Status == http.StatusNotFound {
		return nil, nil
	}
	return text, nil
}
