// Package h2test helps tests send HTTP/2 requests that Go's client does not support.
package h2test

import (
	"net/http"
	"net/http/httptrace"
)

// WithProtocol returns a copy of a CONNECT request with the pseudo-header of extended CONNECT (RFC 8441). Every
// transport refuses that field's name, so it is added once the request has been validated and has its connection.
func WithProtocol(r *http.Request, protocol string) *http.Request {
	trace := &httptrace.ClientTrace{}
	r = r.Clone(httptrace.WithClientTrace(r.Context(), trace))
	trace.GotConn = func(httptrace.GotConnInfo) { r.Header[":protocol"] = []string{protocol} }
	return r
}
