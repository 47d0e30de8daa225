package process

import (
	"context"
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/container/spool"
)

// Servers such as gunicorn have a few workers, and expect a proxy that keeps slow clients away from them. The node that runs
// the container does this, because the hard rules allow the bodies there, whereas a gateway may be anywhere.

// buffersBodies is false for HTTP/2, whose servers have no worker for each connection.
func buffersBodies(m *perigee.Manifest) bool {
	return !m.Container.Unbuffered && m.Container.Protocol != perigee.ProtocolH2C
}

func mediaType(h http.Header) string {
	t, _, _ := strings.Cut(h.Get("Content-Type"), ";")
	return strings.ToLower(strings.TrimSpace(t))
}

// isStream reports whether the two sides of a body need to see each other's progress.
func isStream(h http.Header) bool {
	t := mediaType(h)
	return strings.HasPrefix(t, "application/grpc") || strings.HasPrefix(t, "application/connect+") ||
		t == "text/event-stream" || t == "multipart/x-mixed-replace" ||
		t == "application/offset+octet-stream" // a resumable upload (tus) keeps the part that has arrived
}

// waitsForBody reports whether the server should get a request only once its body is complete. A client that announces no
// length may be waiting for the response, unless its body is a single document.
func waitsForBody(r *http.Request) bool {
	if r.ContentLength >= 0 {
		return r.ContentLength <= spool.MaxBody && !isStream(r.Header)
	}
	switch mediaType(r.Header) {
	case "application/x-www-form-urlencoded", "multipart/form-data", "application/json", "application/xml", "text/xml":
		return len(r.Trailer) == 0
	}
	return false
}

// receiveBody returns when the instance should get the request. It follows acquire, because a request whose large body has been
// read cannot go to another node.
func (x *exchange) receiveBody(in *instance, r *http.Request) (err error) {
	switch {
	case x.body.Reader == nil || x.received != nil || !waitsForBody(r):
	case x.pool.manifest.RunsOnV8():
		err = x.admitUpload(in, r)
	case buffersBodies(x.pool.manifest):
		_, err = x.bufferBody(r)
	}
	return err
}

// bufferBody replaces the request's body by a buffered one.
func (x *exchange) bufferBody(r *http.Request) (isComplete bool, _ error) {
	body, size, err := x.pool.executor.bodies.Receive(x.pool.manifest.Name, x.body.Reader)
	if err != nil {
		return false, err
	}

	x.body.Reader, x.received = body, body
	if r.ContentLength < 0 && size >= 0 { // WSGI apps read no body without a length
		r.ContentLength, r.TransferEncoding = size, nil
		if size == 0 {
			r.Body = http.NoBody
		}
	}
	return size >= 0, nil
}

// switchIfRetired trades an instance that was retired while the body arrived for its successor, if the revision has one here.
// The old one would store the upload, confirm it, and erase it at once.
func (x *exchange) switchIfRetired(ctx context.Context, in *instance) *instance {
	if x.received == nil || in.inService.Err() == nil {
		return in
	}
	next, err := x.acquire(ctx)
	if err != nil {
		return in
	}
	in.pool.release(in)
	return next
}

func (x *exchange) releaseBody() {
	x.leaveLane()
	if x.received != nil {
		x.received.Close()
	}
}

// needsReadAhead is false for a response that fits into the buffers of its socket. X-Accel-Buffering is nginx's header.
func needsReadAhead(resp *http.Response) bool {
	isSmall := resp.ContentLength >= 0 && resp.ContentLength <= int64(len(copyBuffer{}))
	return !isSmall && resp.StatusCode >= http.StatusOK && !isStream(resp.Header) && !strings.EqualFold(resp.Header.Get("X-Accel-Buffering"), "no")
}

// watchedBody reports each part of a response as a sign of life when the server sends it, and not when the client takes it.
type watchedBody struct {
	io.Reader
	watchdog *watchdog
}

func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if n > 0 {
		b.watchdog.alive()
	}
	return n, err
}
