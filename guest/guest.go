// Package guest runs an ordinary http.Handler as a Perigee function.
//
//	package main
//
//	import (
//		"fmt"
//		"net/http"
//
//		"github.com/perigee-edge/perigee/guest"
//	)
//
//	func init() {
//		guest.Serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
//			fmt.Fprintln(w, "hello from", r.URL.Path)
//		}))
//	}
//
//	func main() {}
//
// Build it with
//
//	GOOS=wasip1 GOARCH=wasm go build -buildmode=c-shared -o hello.wasm .
//
// Call Serve from an init function, because main never runs in a module built with -buildmode=c-shared. Every request
// starts from the state left by the init functions. Templates, routes and tables prepared there are ready for each
// request, and changes made by one request are invisible to others.
//
// Handlers work as in net/http. The request has a method, URL, Host, headers, RemoteAddr, protocol and a streaming
// body. The response is streamed, and http.Flusher sends buffered data immediately. A panic aborts the request. Its
// message and stack trace go to the function's log, as do standard output and standard error. Environment variables
// come from [env] in perigee.toml, and the bundle's files are mounted read-only at "/". /tmp is writable, held in
// memory, and empty at the start of each request.
//
// Trailers work in both directions, as documented by net/http. r.Trailer is filled once the body has been read to EOF.
// Response trailers are announced in the Trailer header or set with http.TrailerPrefix.
//
// Use [Middleware] to run in front of an origin, [WarmUp] for one-time initialization, [WaitUntil] for work after the
// response, [Rand] for a per-request random generator, and [Dial] for database connections. Import guest/outbound to
// make HTTP requests.
//
// The package depends only on the standard library. It uses the http-wasm handler ABI, except that it reads the request
// line and headers with one call to perigee_handler.request_head. It also exports perigee_warm_up, which the gateway
// calls before taking the snapshot that requests start from. Only Middleware starts a goroutine, one per request.
package guest
