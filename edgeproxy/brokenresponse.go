package edgeproxy

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/truncate"
)

// This file preserves the cause of a response that breaks off, so that neither the client's departure nor the connection
// between two nodes is mistaken for it.

// faultAborted means that a response was left incomplete although the guest did not crash. Usually its origin broke off.
const faultAborted Fault = "aborted"

var (
	errAborted   = &GuestError{Kind: faultAborted}
	errShortBody = &GuestError{Kind: faultAborted, Detail: "the body is shorter than its Content-Length"}
)

// causeOfAbort returns the error that a handler has expressed by panicking with http.ErrAbortHandler, as a reverse proxy does
// when either of its sides fails. It resumes any other panic.
func causeOfAbort(ctx context.Context, panicked any) error {
	if panicked != http.ErrAbortHandler {
		panic(panicked)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return errAborted
}

// recoverAbort stores the result of causeOfAbort in err. It must be deferred.
func recoverAbort(ctx context.Context, err *error) {
	if panicked := recover(); panicked != nil {
		*err = causeOfAbort(ctx, panicked)
	}
}

// setFaultTrailer ends a response that has begun with the fault that broke it off. It does nothing if err is no fault of
// the function.
func (a *hopResponseWriter) setFaultTrailer(err error) {
	guest, ok := errors.AsType[*GuestError](err)
	if !ok && errors.Is(err, context.DeadlineExceeded) {
		guest, ok = &GuestError{Kind: FaultDeadline}, true
	}
	if !ok {
		return
	}

	h := a.Header()
	h[http.TrailerPrefix+headerHopFault] = []string{string(guest.Kind)}
	h[http.TrailerPrefix+headerHopDetail] = []string{strings.TrimSpace(sanitizeHeaderValue(guest.Detail))}
	h[http.TrailerPrefix+headerHopLimit] = []string{guest.Limit}
	h[http.TrailerPrefix+headerHopException] = []string{url.PathEscape(truncate.Bytes(a.result.Exception, maxExceptionBytes))}
}

func hasFaultTrailer(h http.Header) bool { return len(h[http.TrailerPrefix+headerHopFault]) > 0 }

// readFault notes the exception in a worker's header or trailer, and returns the GuestError that it reports, if any.
func (v *requestState) readFault(h http.Header) error {
	if text := h[headerHopException]; len(text) > 0 {
		decoded, _ := url.PathUnescape(text[0]) // empty if invalid
		v.exception = strings.Clone(truncate.Bytes(decoded, maxExceptionBytes))
	}
	fault := h[headerHopFault]
	if len(fault) == 0 {
		return nil
	}

	detail := cmp.Or(h.Get(headerHopPrivateDetail), h.Get(headerHopDetail))
	limit := h.Get(headerHopLimit)
	if !isKnownLimit(limit) {
		limit = ""
	}
	return &GuestError{Kind: Fault(fault[0]), Detail: detail[:min(len(detail), maxFaultDetailBytes)], Limit: limit}
}
