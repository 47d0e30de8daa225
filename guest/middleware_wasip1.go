package guest

import (
	"io"
	"net/http"
	"slices"
	"unsafe"
)

// currentCall is the request that the middleware is handling, or nil. A module handles one request at a time.
var currentCall *middlewareCall

// middlewareCall is one request passing through a middleware. The middleware runs in its own goroutine, which blocks
// while the host runs the next handler. Only one of the two runs at any time.
type middlewareCall struct {
	response       *response
	originalHeader http.Header
	method         string
	uri            string
	host           string
	body           io.ReadCloser

	calledNext    bool
	yieldedToNext chan bool // true when the middleware calls next, false when it returns
	nextFailed    chan bool // receives whether the next handler failed
	cancelContext func()    // cancels the request's context
}

// startMiddleware runs the middleware until it returns or calls the next handler.
func startMiddleware(x *exchange) uint64 {
	w, r := &x.response, x.request
	p := &middlewareCall{
		response:       w,
		originalHeader: r.Header.Clone(),
		method:         r.Method,
		uri:            r.RequestURI,
		host:           r.Host,
		body:           r.Body,
		yieldedToNext:  make(chan bool),
		nextFailed:     make(chan bool),
		cancelContext:  x.ctx.finish,
	}
	currentCall = p
	go func() {
		defer func() {
			if v := recover(); v != nil {
				if v != http.ErrAbortHandler || !p.calledNext {
					panic(v)
				}
				p.yieldedToNext <- false // the next handler aborted, which also aborts this response
			}
		}()
		registeredHandler.ServeHTTP(w, r)
		w.finish()
		runDeferred()
		p.yieldedToNext <- false
	}()
	if <-p.yieldedToNext {
		return 1
	}
	p.finish()
	return 0
}

// resume continues the middleware after the next handler has run.
func (p *middlewareCall) resume(failed bool) {
	p.nextFailed <- failed
	<-p.yieldedToNext
	p.finish()
}

func (p *middlewareCall) finish() {
	p.cancelContext()
	currentCall = nil
}

// nextHandler is the http.Handler that is passed to the middleware as next.
type nextHandler struct{}

// ServeHTTP hands the request to the host's next handler. It panics with http.ErrAbortHandler when the
// response could not be finished.
func (nextHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p := currentCall
	switch {
	case residentWork != nil: // a WebSocket handshake, which static files and other functions do not accept
		http.NotFound(w, r)
		return
	case p == nil:
		panic("guest: next was called outside of a request")
	case p.calledNext:
		panic("guest: next was called twice in one request")
	case p.response.status != 0:
		panic("guest: next was called after the response had begun")
	}
	p.calledNext = true
	direct := w == http.ResponseWriter(p.response)
	if direct {
		for name, values := range w.Header() {
			writeHostHeader(messageKindResponse, name, values)
		}
		p.response.sentByNextHandler = true
	} else {
		enableFeatures(featureBufferResponse)
	}
	p.applyRequestChanges(r)
	p.yieldedToNext <- true
	if <-p.nextFailed {
		panic(http.ErrAbortHandler)
	}
	if !direct {
		p.response.sink = &hostResponseSink{replaceBufferedResponse: true}
		copyBufferedResponse(w)
	}
}

// applyRequestChanges copies the middleware's changes to the host's request.
func (p *middlewareCall) applyRequestChanges(r *http.Request) {
	if r.Method != p.method {
		setMethod(stringPointer(r.Method), uint32(len(r.Method)))
	}
	if uri := r.URL.RequestURI(); uri != p.uri {
		setURI(stringPointer(uri), uint32(len(uri)))
	}
	if r.Host != p.host {
		writeHostHeader(messageKindRequest, "Host", []string{r.Host})
	}
	for name := range p.originalHeader {
		if _, kept := r.Header[name]; !kept {
			removeHeader(messageKindRequest, stringPointer(name), uint32(len(name)))
		}
	}
	for name, values := range r.Header {
		if !slices.Equal(values, p.originalHeader[name]) {
			writeHostHeader(messageKindRequest, name, values)
		}
	}
	if r.Body == p.body {
		return
	}
	writeBody(messageKindRequest, nil, 0)
	if r.Body == nil {
		return
	}
	buf := make([]byte, 16<<10)
	for {
		n, err := r.Body.Read(buf)
		if n > 0 {
			writeBody(messageKindRequest, unsafe.Pointer(unsafe.SliceData(buf)), uint32(n))
		}
		if err == io.EOF {
			return
		}
		if err != nil {
			panic(err)
		}
	}
}

// copyBufferedResponse copies the host's buffered response to w. It reads the whole response first, because the first write replaces
// it.
func copyBufferedResponse(w http.ResponseWriter) {
	var body []byte
	for {
		body = slices.Grow(body, 16<<10)
		part := body[len(body):cap(body)]
		got := readBody(messageKindResponse, unsafe.Pointer(unsafe.SliceData(part)), uint32(len(part)))
		body = body[:len(body)+int(uint32(got))]
		if got>>32 != 0 {
			break
		}
	}
	h := w.Header()
	for name, values := range readHostHeaders(messageKindResponse) {
		h[name] = values
	}
	for name, values := range readHostHeaders(messageKindResponseTrailer) {
		h[http.TrailerPrefix+name] = values
	}
	w.WriteHeader(int(getStatusCode()))
	_, _ = w.Write(body)
}
