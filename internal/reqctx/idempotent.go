package reqctx

import (
	"context"
	"net/http"
)

// This file decides whether a request may run twice. The gateway and the mesh must agree on this.

// IsIdempotent reports whether r has an idempotent method (RFC 9110, section 9.2.2) or an Idempotency-Key.
func IsIdempotent(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return r.Header.Get("Idempotency-Key") != ""
}

type retryKey struct{}

// WithRetry marks a call between nodes that its caller repeats safely after a failure. The mesh fails such a call early if its
// path is broken and another one works. Any other call waits for the path to recover.
func WithRetry(ctx context.Context) context.Context { return context.WithValue(ctx, retryKey{}, true) }

// WillRetry reports whether ctx comes from WithRetry.
func WillRetry(ctx context.Context) bool { return ctx.Value(retryKey{}) != nil }
