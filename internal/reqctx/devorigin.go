package reqctx

import (
	"maps"
	"net/http"
)

// This file carries the browser's address from the local proxy of `perigee dev` to the function.
//
// The proxy addresses each request to the function's route, so that routing, residency and path prefixes work as in
// production. The node that runs the function then restores the browser's address. Only the nodes of a disposable cluster
// give the header this meaning.

// DevOriginHeader holds the host and port to which the browser sent a plain HTTP request.
const DevOriginHeader = "X-Perigee-Dev-Host"

// RestoreDevOrigin returns a request as the browser addressed it. It does not modify r.
func RestoreDevOrigin(r *http.Request) *http.Request {
	host := r.Header.Get(DevOriginHeader)
	if host == "" {
		return r
	}

	out := *r
	out.Host, out.TLS, out.Header = host, nil, maps.Clone(r.Header)
	out.Header.Set("X-Forwarded-Host", host)
	out.Header.Set("X-Forwarded-Proto", "http")
	out.Header.Del(DevOriginHeader) // the function may pass its headers on to another one
	return &out
}
