// Package idempotent decides whether a request may run twice. The gateway and the mesh must agree on this.
package idempotent

import "net/http"

// Request reports whether r has an idempotent method (RFC 9110, section 9.2.2) or an Idempotency-Key.
func Request(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return r.Header.Get("Idempotency-Key") != ""
}
