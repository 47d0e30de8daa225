package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/textproto"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/perigee-edge/perigee/placement/clientregion"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

// serverHost is the host in the URL of every request, so that all of a function's hosts share connections.
const serverHost = "container"

type copyBuffer [32 << 10]byte

var copyBuffers = sync.Pool{New: func() any { return new(copyBuffer) }}

// proxy passes a request to the revision's server. The gateway has already cleaned its header, so this does less than
// httputil.ReverseProxy. A request that finds the server dead goes to the next instance.
func (x *exchange) proxy(r *http.Request) error {
	target := *r.URL
	target.Scheme, target.Host = "http", serverHost
	r.URL, r.RequestURI, r.Close = &target, "", false
	if _, ok := r.Header["User-Agent"]; !ok {
		r.Header = r.Header.Clone()
		r.Header["User-Agent"] = nil // the transport would add its own
	}
	defer x.releaseBody()
	for retried := false; ; retried = true {
		in, err := x.acquire(r.Context())
		if err != nil && retried {
			return asGuestError(err) // the transport may have sent the request before
		}
		if err != nil {
			return err
		}
		if err := x.receiveBody(in, r); err != nil {
			in.pool.release(in)
			return x.explainUpload(in, err)
		}
		in = x.switchIfRetired(r.Context(), in)
		err = x.forward(in, in.limitUpload(r))
		if !errors.Is(err, errNotListening) {
			return err
		}
		if in.hasExited() {
			err = in.exitError()
		}
		in.pool.fail(in, err)
		if retried || x.body.touched.Load() || in.killedFor.Load() != nil { // this request may have hung the process
			return asGuestError(err)
		}
	}
}

func (x *exchange) forward(in *instance, r *http.Request) error {
	defer in.pool.release(in)
	ctx := r.Context()
	in.calls.enter(ctx)
	defer in.calls.leave(ctx)
	x.run = in.attribution.begin(r)
	isComplete := false
	defer func() { x.run.endResponse(r.Context(), isComplete) }()

	cancel := func() {}
	if x.body.Reader != nil {
		ctx, cancel = context.WithCancel(ctx)
	}
	in.server.watchdog.owed.Store(true)
	resp, err := x.roundTrip(ctx, in, r)
	if err != nil {
		defer cancel()
		if isRefusedUpload(r) {
			http.Error(x, "the server has no room for this upload", http.StatusRequestEntityTooLarge)
			return nil
		}
		if ctx.Err() != nil {
			in.server.watchdog.lost.Store(true)
		}
		return x.explain(ctx, in, err)
	}
	in.server.watchdog.alive()
	defer resp.Body.Close()
	defer cancel() // with HTTP/2, Close would otherwise wait for the rest of the upload

	x.exception = x.run.takeOutcome(resp)
	if x.run != nil {
		if err := removeFalseCoding(resp); err != nil {
			return x.explain(ctx, in, err)
		}
	}
	if err := x.run.beforeResponse(ctx); err != nil {
		return asGuestError(err)
	}
	if err := in.joinSocket(ctx, resp); err != nil {
		return x.explain(ctx, in, err)
	}
	copyHeader(x.Header(), resp.Header, "")
	x.WriteHeader(resp.StatusCode)

	if err := x.copyBody(ctx, in, resp); err != nil {
		return err
	}
	isComplete = true
	copyHeader(x.Header(), resp.Trailer, http.TrailerPrefix)
	return nil
}

// roundTrip sends the request, and passes on Early Hints until the response arrives.
func (x *exchange) roundTrip(ctx context.Context, in *instance, r *http.Request) (*http.Response, error) {
	if egress.IsHandshake(r) {
		return egress.ForwardHandshake(handshakeTransport{in}, r, x.run.trackSocket(in.trackSocket(ctx)))
	}
	hints := &earlyHints{w: x}
	defer hints.end()
	resp, err := in.server.roundTrip(ctx, r, hints)
	if err == nil && resp.StatusCode < http.StatusOK {
		resp.Body.Close()
		return nil, fmt.Errorf("unexpected status %d", resp.StatusCode)
	}
	return resp, err
}

// copyBody streams a response. The gateway flushes each part of a body of unknown length by itself.
func (x *exchange) copyBody(ctx context.Context, in *instance, resp *http.Response) error {
	if resp.Body == http.NoBody {
		return nil
	}
	flush := func() { _ = http.NewResponseController(x.ResponseWriter).Flush() } // the next write reports any error
	if resp.ContentLength < 0 && !hasArrived(resp.Body) {                        // otherwise the header leaves with the first part
		flush()
	}
	x.response = watchedBody{resp.Body, &in.server.watchdog}
	var body io.Reader = &x.response
	if needsReadAhead(resp) && buffersBodies(x.pool.manifest) {
		ahead := x.pool.executor.bodies.ReadAhead(x.pool.manifest.Name, body)
		defer ahead.Close()
		body = ahead
	}
	buf := copyBuffers.Get().(*copyBuffer)
	defer copyBuffers.Put(buf)
	for {
		n, readErr := body.Read(buf[:])
		if err := x.run.beforeResponse(ctx); err != nil {
			return asGuestError(err)
		}
		if n > 0 {
			if _, err := x.Write(buf[:n]); err != nil {
				return fmt.Errorf("send the response: %w", err)
			}
		}
		switch {
		case readErr == io.EOF:
			return nil
		case readErr != nil:
			return x.explain(ctx, in, readErr)
		case ctx.Err() != nil && x.bytesOut != resp.ContentLength: // what was read ahead must not outlast the request
			return ctx.Err()
		}
	}
}

// explain finds out who is responsible for a broken exchange.
func (x *exchange) explain(ctx context.Context, in *instance, err error) error {
	switch {
	case ctx.Err() != nil, x.body.failed.Load(), errors.Is(err, errNotListening):
		return err
	case in.awaitExit():
		return asGuestError(in.exitError())
	}
	return &runtime.GuestError{Kind: runtime.GuestNoResponse, Detail: fmt.Sprintf("%s sent no complete response: %.200v", in.pool.subject(), err)}
}

// copyHeader copies the end-to-end fields of a response, except for those that only the gateway may set.
func copyHeader(to, from http.Header, prefix string) {
	connection := from["Connection"]
	for name, values := range from {
		switch name {
		case "Connection", "Keep-Alive", "Proxy-Connection", "Proxy-Authenticate", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
		case "Perigee-Cdn-Cache-Control", "Perigee-Replay", "Perigee-Replay-Cache":
			to[prefix+name] = values
		default:
			if !strings.HasPrefix(name, "Perigee-") && httpguts.ValidHeaderFieldName(name) && !httpguts.HeaderValuesContainsToken(connection, name) {
				to[prefix+name] = values
			}
		}
	}
}

// maxInformational limits the responses before the final one.
const maxInformational = 100

// earlyHints passes on responses with status 103, which arrive in the transport's goroutine.
type earlyHints struct {
	mu    sync.Mutex          // guards the fields below
	w     http.ResponseWriter // this is nil after end
	count int
}

func (e *earlyHints) send(status int, h textproto.MIMEHeader) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.count++
	if e.count > maxInformational {
		return errors.New("too many informational responses")
	}
	if e.w != nil && status == http.StatusEarlyHints {
		copyHeader(e.w.Header(), http.Header(h), "")
		e.w.WriteHeader(status)
		clear(e.w.Header())
	}
	return nil
}

func (e *earlyHints) end() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.w = nil
}

// trackSocket counts a WebSocket until closed is called.
func (in *instance) trackSocket(ctx context.Context) (closed func()) {
	add := func(n int) {
		in.pool.executor.mu.Lock()
		defer in.pool.executor.mu.Unlock()
		in.sockets += n
		in.usedAt = time.Now()
		in.trackBusyLocked(in.usedAt)
	}
	region := clientregion.Of(ctx)
	in.calls.clients.Enter(region)
	add(1)
	return sync.OnceFunc(func() {
		add(-1)
		in.calls.clients.Leave(region)
	})
}
