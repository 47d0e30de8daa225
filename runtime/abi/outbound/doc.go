// Package outbound implements the "perigee_http" import module, through which guests in any language make HTTP
// requests. This comment is also the reference for guest authors.
//
//	send     (head, head_len, flags: i32, timeout: i64) -> i32   starts a request; returns a positive handle or an error
//	write    (handle, ptr, len: i32) -> i32      writes request body data; returns len or an error
//	finish   (handle: i32) -> i32                closes the request body; returns 0 or an error
//	head     (handle, ptr, limit: i32) -> i32    waits for the response head; returns its length or an error
//	read     (handle, ptr, limit: i32) -> i32    reads response body data; returns its length, 0 at EOF, or an error
//	trailers (handle, ptr, limit: i32) -> i32    reads the trailers after EOF; returns their length
//	close    (handle: i32)                       cancels the request and releases the handle
//	error    (ptr, limit: i32) -> i32            reads the last error message; returns its length
//	deadline () -> i64                           returns nanoseconds until the invocation times out, or -1 if unlimited
//
// head, trailers and error always return the length, but write their text only if it fits in limit. A request head
// consists of lines terminated by "\n":
//
//	GET https://api.example.com/path?query
//	accept: application/json
//	content-length: 5
//
// The first line is a method, one space and an absolute URL. Each header is a name, ":" and a value, with spaces and
// tabs around the value ignored. A response head starts with the status and protocol ("200 HTTP/2.0"), followed by
// headers with lowercase names. Trailers have the same format without the first line.
//
// Bit 0 of flags means that a body follows through write and finish. Without content-length, the body is chunked. The
// connection, transfer-encoding and trailer headers are ignored, and so is host unless bit 2 is set. timeout
// covers the request and response, in nanoseconds. If it is not positive, only the invocation's deadline applies.
// Redirects are not followed. Other functions in the cluster are at http://<name>.internal/.
//
// Bit 1 asks for a nonblocking request. Its handle is at least 2^30, and is also a descriptor for poll_oneoff: readable
// when head or read has a result, and writable when write has room. Until then they return -6, and write may accept
// fewer bytes than len. Gateways before release 0.4 ignore bits 1 and 2.
//
// Error codes are negative, and the error function returns a message for logging:
//
//	-1  denied: the origin is not listed under outbound in the manifest, or its address is blocked
//	-2  invalid request head
//	-3  limit exceeded: 16 open requests, 1,000 requests to other hosts than stores or 1 GiB per
//	    invocation, or the function's request and connection limits
//	-4  network or server failure
//	-5  timeout
//	-6  not ready; there is no message
//
// If the invocation is canceled, blocking calls (write, finish, head and read) abort the guest. An invalid handle, a
// read with a limit of 0 and calls in the wrong order trap. The host closes open handles when the invocation finishes.
//
// Host functions get their state from the context (see Call.Context), so all guests share one host module instance.
// Each outbound request has up to three goroutines, which exit before Call.Close returns. This package enforces per-invocation
// limits, and the Sender enforces allowed destinations and per-node limits.
package outbound
