package peerlink

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"
)

// maxEarlyBodyBytes is how much of a body is sent before the worker accepts. A caller that sets GetBody must be able to
// repeat this much.
const maxEarlyBodyBytes = 64 << 10

// earlyBodyLimit returns maxEarlyBodyBytes, or more if the request's body says that it can repeat more.
func earlyBodyLimit(r *http.Request) int64 {
	if b, ok := r.Body.(interface{ RepeatableBytes() int64 }); ok {
		return max(b.RepeatableBytes(), maxEarlyBodyBytes)
	}
	return maxEarlyBodyBytes
}

var errWithdrawn = errors.New("the request was withdrawn")

// startPermission says whether a worker could start a request. With flagRequireConfirm, it can once anything has followed
// the head.
type startPermission uint8

const (
	startWithheld  startPermission = iota // nothing has followed the head yet
	startPermitted                        // the request may be running
	startWithdrawn                        // nothing will follow the head
)

// startSignal is how the worker learns that it may start a request.
type startSignal int

const (
	byBodyData     startSignal = iota // which the caller sends next
	byConfirmFrame                    // unless the start is already permitted
)

// permitStart must be called before anything is sent after the head. It returns false if the request was withdrawn.
func (x *clientStream) permitStart(signal startSignal) bool {
	x.permissionMu.Lock()
	defer x.permissionMu.Unlock()
	if x.permission == startWithheld {
		x.permission = startPermitted
		if signal == byConfirmFrame {
			w := frameWriter{w: x.stream}
			w.writeFrame(frameConfirm, func(b []byte) []byte { return b })
			_ = w.flush() // reading the response reports the error
		}
	}
	return x.permission == startPermitted
}

// withdraw makes sure that the worker never starts the request. It returns false if it is too late for that.
func (x *clientStream) withdraw() bool {
	x.permissionMu.Lock()
	defer x.permissionMu.Unlock()
	if x.permission == startWithheld {
		x.permission = startWithdrawn
	}
	return x.permission == startWithdrawn
}

// sendEarly starts sending a copy of the body, as it arrives and without waiting for the worker's decision. Close accepted
// when the worker accepts, and otherwise close the copy, which is returned.
func (x *clientStream) sendEarly(r *http.Request, accepted <-chan struct{}) (io.Closer, error) {
	body, err := r.GetBody()
	if err != nil {
		return nil, err
	}
	_ = x.stream.SetWriteDeadline(time.Time{}) // the accept timeout must not break the body; never fails
	early := *r
	early.Body = &earlyBody{
		ReadCloser: body,
		x:          x,
		accepted:   accepted,
		limited:    r.ContentLength <= 0,
		remaining:  earlyBodyLimit(r),
	}
	x.sendBody(&early)
	return body, nil
}

// earlyBody is a request body that is read before the worker has accepted.
type earlyBody struct {
	io.ReadCloser
	x         *clientStream
	accepted  <-chan struct{}
	limited   bool  // the length is unknown, so reading pauses at the limit until the worker accepts
	remaining int64 // bytes until that limit
}

func (b *earlyBody) Read(p []byte) (int, error) {
	if b.limited && b.remaining == 0 {
		select {
		case <-b.accepted:
			b.limited = false
		case <-b.x.stream.Context().Done():
			return 0, context.Cause(b.x.stream.Context())
		}
	}
	if b.limited {
		p = p[:min(int64(len(p)), b.remaining)]
	}
	n, err := b.ReadCloser.Read(p)
	b.remaining -= int64(n)
	if !b.x.permitStart(byBodyData) {
		return 0, errWithdrawn
	}
	return n, err
}
